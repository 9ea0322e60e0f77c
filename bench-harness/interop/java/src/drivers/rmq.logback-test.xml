<?xml version="1.0" encoding="UTF-8"?>
<!-- The clients say nothing on the console. -->
<configuration>
  <statusListener class="org.apache.rocketmq.logging.ch.qos.logback.core.status.NopStatusListener"/>
  <root level="off"/>
</configuration>
