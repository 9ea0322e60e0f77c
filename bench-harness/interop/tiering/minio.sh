# shellcheck shell=bash
# Installs and configures the S3 server of the tests. Its credentials are static, and it listens on loopback.

# Prints the path of MinIO: $MINIO, or else conda-forge's build.
minio_program() {
  if [ -n "${MINIO:-}" ]; then echo "$MINIO"; else conda_program minio minio-server=2025.01.20; fi
}

# Writes the files `conf` and `command`, as servers.sh does. A directory in MinIO's data directory is a bucket.
configure_minio() {
  local dir=$WORK/minio
  mkdir -p "$dir/data/history" && echo "listenPort=$MINIO_PORT" >"$dir/conf" || return
  printf '%s\n' env MINIO_ROOT_USER=test MINIO_ROOT_PASSWORD=testsecret MINIO_UPDATE=off MINIO_CALLHOME_ENABLE=off MINIO_BROWSER=off \
    "$MINIO" server --address "127.0.0.1:$MINIO_PORT" --certs-dir "$dir/certs" "$dir/data" >"$dir/command"
}

s3_settings() {
  printf '%s\n' 'tieredStoreUrl=s3://history/mq?region=us-east-1' "objectStoreEndpoint=http://127.0.0.1:$MINIO_PORT" \
    objectStoreAccessKey=test objectStoreSecretKey=testsecret
}
