//! Store times and retention through clock steps.
