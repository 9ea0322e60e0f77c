<?xml version="1.0" encoding="UTF-8"?>
<!-- The remoting clients, and each Apache server, log to one file and not to the console. -->
<configuration>
  <statusListener class="org.apache.rocketmq.logging.ch.qos.logback.core.status.NopStatusListener"/>
  <appender name="file" class="org.apache.rocketmq.logging.ch.qos.logback.core.FileAppender">
    <file>${user.home}/logs/rocketmq.log</file>
    <encoder><pattern>%d{HH:mm:ss.SSS,UTC} %p %t %m%n%ex{1}</pattern></encoder>
  </appender>
  <root level="info"><appender-ref ref="file"/></root>
</configuration>
