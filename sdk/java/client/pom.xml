<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>dev.portcullis</groupId>
    <artifactId>portcullis-parent</artifactId>
    <version>0.7.0</version>
  </parent>
  <artifactId>portcullis-client</artifactId>
  <description>The Java client for Portcullis, with a JUnit extension</description>

  <dependencies>
    <dependency>
      <groupId>dev.portcullis</groupId>
      <artifactId>portcullis-stubs</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>io.grpc</groupId>
      <artifactId>grpc-netty-shaded</artifactId>
      <version>${grpc.version}</version>
    </dependency>
    <!-- The older runtime of grpc-protobuf calls methods of `sun.misc.Unsafe` that Java will remove. -->
    <dependency>
      <groupId>com.google.protobuf</groupId>
      <artifactId>protobuf-java</artifactId>
      <version>4.37.1</version>
    </dependency>
    <dependency>
      <groupId>com.google.code.gson</groupId>
      <artifactId>gson</artifactId>
      <version>2.15.0</version>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter-api</artifactId>
      <version>6.1.3</version>
      <optional>true</optional>
    </dependency>
  </dependencies>

  <profiles>
    <!-- A newer JDK may add warnings, which must not break a user's build. -->
    <profile>
      <id>lint</id>
      <build>
        <plugins>
          <plugin>
            <artifactId>maven-compiler-plugin</artifactId>
            <configuration>
              <compilerArgs>
                <arg>-Xlint:all</arg>
                <arg>-Werror</arg>
              </compilerArgs>
            </configuration>
          </plugin>
          <plugin>
            <artifactId>maven-checkstyle-plugin</artifactId>
            <version>3.6.0</version>
            <dependencies>
              <dependency>
                <groupId>com.puppycrawl.tools</groupId>
                <artifactId>checkstyle</artifactId>
                <version>14.6.0</version>
              </dependency>
            </dependencies>
            <configuration>
              <violationSeverity>warning</violationSeverity>
              <sourceDirectories>
                <directory>${project.basedir}/src</directory>
              </sourceDirectories>
            </configuration>
            <executions>
              <!-- Google's rules have no setting for the line length, so a second run checks it. -->
              <execution>
                <id>google</id>
                <phase>process-test-classes</phase>
                <goals>
                  <goal>check</goal>
                </goals>
                <configuration>
                  <configLocation>google_checks.xml</configLocation>
                  <violationIgnore>LineLength</violationIgnore>
                </configuration>
              </execution>
              <execution>
                <id>line-length</id>
                <phase>process-test-classes</phase>
                <goals>
                  <goal>check</goal>
                </goals>
                <configuration>
                  <checkstyleRules>
                    <module name="Checker">
                      <module name="LineLength">
                        <property name="max" value="120"/>
                      </module>
                    </module>
                  </checkstyleRules>
                </configuration>
              </execution>
            </executions>
          </plugin>
        </plugins>
      </build>
    </profile>
  </profiles>
</project>
