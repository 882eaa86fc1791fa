<?xml version="1.0" encoding="UTF-8"?>
<!-- ElasticMQ, a server of SQS's API, as published: only names and versions. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>peers</groupId>
  <artifactId>elasticmq</artifactId>
  <version>1</version>
  <dependencies>
    <dependency><groupId>org.elasticmq</groupId><artifactId>elasticmq-server_2.13</artifactId><version>1.6.14</version></dependency>
  </dependencies>
</project>
