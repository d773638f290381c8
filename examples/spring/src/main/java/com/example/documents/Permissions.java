package com.example.documents;

import dev.portcullis.ClientBuilder;
import dev.portcullis.Portcullis;
import dev.portcullis.PortcullisException;
import dev.portcullis.Ref;
import java.io.IOException;
import java.io.Serializable;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Optional;
import org.slf4j.LoggerFactory;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.http.HttpStatus;
import org.springframework.http.ProblemDetail;
import org.springframework.security.access.PermissionEvaluator;
import org.springframework.security.access.expression.method.DefaultMethodSecurityExpressionHandler;
import org.springframework.security.access.expression.method.MethodSecurityExpressionHandler;
import org.springframework.security.authentication.AuthenticationTrustResolverImpl;
import org.springframework.security.config.annotation.method.configuration.EnableMethodSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;

/** Lets Portcullis decide {@code hasPermission(id, type, permission)} in {@code @PreAuthorize}. */
@Configuration
@EnableMethodSecurity
class Permissions {
  @Bean
  Portcullis portcullis(Environment settings) throws IOException {
    String endpoints = settings.getProperty("portcullis.endpoint", "127.0.0.1:8620,127.0.0.1:8630,127.0.0.1:8640");
    ClientBuilder builder = Portcullis.builder(endpoints.split(","));
    Optional.ofNullable(settings.getProperty("portcullis.tenant")).ifPresent(builder::tenant);
    Optional.ofNullable(settings.getProperty("portcullis.ca-file")).map(Path::of).ifPresent(builder::caFile);
    String key = settings.getProperty("portcullis.api-key");
    String keyFile = settings.getProperty("portcullis.api-key-file");
    if (key != null || keyFile != null) {
      builder.apiKey(key != null ? key : Files.readString(Path.of(keyFile)).strip());
    }
    return builder.build();
  }

  @Bean
  static MethodSecurityExpressionHandler expressionHandler(Portcullis client) {
    var handler = new DefaultMethodSecurityExpressionHandler();
    handler.setPermissionEvaluator(new Evaluator(client));
    return handler;
  }

  private record Evaluator(Portcullis client) implements PermissionEvaluator {
    @Override
    public boolean hasPermission(Authentication user, Serializable id, String type, Object permission) {
      // An anonymous caller has a name too, which a wildcard would match.
      return id != null && new AuthenticationTrustResolverImpl().isAuthenticated(user)
          && client.isAllowed(Ref.object("user", user.getName()), (String) permission, Ref.object(type, id.toString()));
    }

    @Override
    public boolean hasPermission(Authentication user, Object target, Object permission) {
      throw new UnsupportedOperationException("use `hasPermission(id, type, permission)`");
    }
  }

  @RestControllerAdvice
  static class Failures {
    @ExceptionHandler
    ProblemDetail handle(PortcullisException error) {
      LoggerFactory.getLogger(Permissions.class).error("a call to Portcullis failed: {}", error.getMessage());
      boolean isUnavailable = error.kind() == PortcullisException.Kind.UNAVAILABLE;
      return ProblemDetail.forStatus(isUnavailable ? HttpStatus.SERVICE_UNAVAILABLE : HttpStatus.INTERNAL_SERVER_ERROR);
    }
  }
}
