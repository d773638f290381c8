package com.example.documents;

import java.util.List;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.http.HttpStatus;
import org.springframework.security.authentication.AuthenticationManager;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.config.http.SessionCreationPolicy;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.HttpStatusEntryPoint;
import org.springframework.security.web.authentication.preauth.PreAuthenticatedAuthenticationToken;
import org.springframework.security.web.authentication.preauth.RequestHeaderAuthenticationFilter;
import org.springframework.security.web.context.RequestAttributeSecurityContextRepository;

/** Believes the header {@code X-User}. It stands in for authentication, so replace it with your own login. */
@Configuration
class HeaderLogin {
  @Bean
  SecurityFilterChain filters(HttpSecurity http, AuthenticationManager users) throws Exception {
    var header = new RequestHeaderAuthenticationFilter();
    header.setPrincipalRequestHeader("X-User");
    header.setExceptionIfHeaderMissing(false);
    header.setAuthenticationManager(users);
    header.setSecurityContextRepository(new RequestAttributeSecurityContextRepository());
    return http.addFilter(header)
        .authorizeHttpRequests(requests -> requests.anyRequest().authenticated())
        .exceptionHandling(errors -> errors.authenticationEntryPoint(new HttpStatusEntryPoint(HttpStatus.UNAUTHORIZED)))
        .sessionManagement(sessions -> sessions.sessionCreationPolicy(SessionCreationPolicy.STATELESS))
        // A login with cookies needs this protection.
        .csrf(csrf -> csrf.disable())
        .build();
  }

  @Bean
  AuthenticationManager users() {
    return claim -> {
      if (claim.getName().isEmpty()) {
        throw new BadCredentialsException("the user's name is empty");
      }
      return new PreAuthenticatedAuthenticationToken(claim.getName(), "", List.of());
    };
  }
}
