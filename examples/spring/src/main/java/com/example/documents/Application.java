package com.example.documents;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** Keeps documents in PostgreSQL, and serves each to the users who may view it. */
@SpringBootApplication
public class Application {
  /** Starts the HTTP server. */
  public static void main(String[] arguments) {
    SpringApplication.run(Application.class, arguments);
  }
}
