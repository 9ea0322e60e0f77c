# shellcheck shell=sh
# Turns on TLS for all examples but the remoting one in Go. Set MQ_CA to the absolute path of ca.pem, and source this file.
# Spring Boot 4 brings Netty 4.2, which checks the server's name by default. The client passes it none, so it could not connect.
export MQ_CA GRPC_DEFAULT_SSL_ROOTS_FILE_PATH="${MQ_CA:?}"
export JDK_JAVA_OPTIONS="${JDK_JAVA_OPTIONS:-} -Dtls.enable=true -Dtls.test.mode.enable=false \
  -Dtls.client.authServer=true -Dtls.client.trustCertPath='$MQ_CA' \
  -Dio.netty.handler.ssl.defaultEndpointVerificationAlgorithm=NONE"
