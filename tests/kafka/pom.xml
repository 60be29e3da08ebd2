<?xml version="1.0" encoding="UTF-8"?>
<!-- The Kafka that the tests run against. Nothing of it is part of connect-node: tests/it/support/kafka_lib.rs
     lets Maven copy these jars and what they need to target/kafka/lib. A new version is one line here. -->
<project xmlns="http://maven.apache.org/POM/4.0.0"
         xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <groupId>connect-node.tests</groupId>
  <artifactId>kafka</artifactId>
  <version>0</version>
  <packaging>pom</packaging>

  <properties>
    <kafka.version>4.4.0</kafka.version>
    <!-- The file and MirrorMaker connectors. Once they match kafka.version, delete moved-classes. -->
    <connectors.version>4.3.0</connectors.version>
  </properties>

  <dependencies>
    <!-- The broker, and StorageTool that formats its directory. -->
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <!-- The command line tools: what they say of our groups and topics. -->
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-tools</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <!-- The Java worker that connect-node is compared with, and its file connectors. -->
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-runtime</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-file</artifactId>
      <version>${connectors.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-mirror</artifactId>
      <version>${connectors.version}</version>
    </dependency>
    <!-- The connectors use two classes that Kafka 4.4 moved to another package. -->
    <dependency>
      <groupId>connect-node.tests</groupId>
      <artifactId>moved-classes</artifactId>
      <version>0</version>
      <scope>system</scope>
      <systemPath>${project.basedir}/moved-classes/moved-classes.jar</systemPath>
    </dependency>
    <!-- Logs go to stderr without a configuration file. -->
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
