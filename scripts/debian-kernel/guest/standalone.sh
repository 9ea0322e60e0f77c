# shellcheck shell=bash
# The checks of uringmq@standalone. Sourced by main.

# The unit itself waits without limit.
start_standalone() { timeout "$WAIT_SECONDS" systemctl start uringmq@standalone; }

# The package's file does not set the key.
start_standalone_with_sync_flush() {
  start_standalone
  admin getBrokerConfig -b 127.0.0.1:10911 >/run/config
  grep -qE '\bflushDiskType\b.*\bSYNC_FLUSH\b' /run/config
}

standalone_survives_kill() {
  interrupt_sends "$1" kill_and_await_restart uringmq@standalone
  has_messages "$1" "$LAST_ACKNOWLEDGED"
  accepts_message "$1"
}

# The host reads the acknowledgements from the console and kills QEMU, so a return is a failure.
send_until_hard_stop() {
  create_topic "$1"
  send "$1"
  return 1
}
