"""The parts of public_api.py."""
