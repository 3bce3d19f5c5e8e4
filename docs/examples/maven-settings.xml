<?xml version="1.0" encoding="UTF-8"?>
<!-- Jars come from Maven Central only: this blocks every other repository that a dependency's POM names. -->
<settings xmlns="http://maven.apache.org/SETTINGS/1.2.0">
  <mirrors>
    <mirror>
      <id>only-central</id>
      <mirrorOf>*,!central</mirrorOf>
      <url>file:///blocked</url>
      <blocked>true</blocked>
    </mirror>
  </mirrors>
</settings>
