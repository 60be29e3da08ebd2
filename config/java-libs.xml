<?xml version="1.0" encoding="UTF-8"?>
<!-- The Kafka JARs that Java plugins need, with Kafka's own connectors, for the image and the Debian package. -->
<project xmlns="http://maven.apache.org/POM/4.0.0"
         xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <groupId>connect-node</groupId>
  <artifactId>java-libs</artifactId>
  <version>0</version>
  <packaging>pom</packaging>

  <properties>
    <!-- One version for all: the 4.3 connectors below do not run with the other JARs of 4.4. -->
    <kafka.version>4.3.0</kafka.version>
  </properties>

  <dependencies>
    <!-- Provides the plugin class loaders, and depends on the JSON converter and the transformations. -->
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-runtime</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-mirror</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-file</artifactId>
      <version>${kafka.version}</version>
    </dependency>
  </dependencies>
</project>
