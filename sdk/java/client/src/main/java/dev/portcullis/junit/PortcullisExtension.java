package dev.portcullis.junit;

import dev.portcullis.Portcullis;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Gives each test a new tenant on the shared {@link TestNode}, and deletes it afterwards.
 *
 * <p>With {@code @ExtendWith(PortcullisExtension.class)}, a test takes a parameter of the type {@link Portcullis} or
 * {@link TestTenant}. Its {@code @BeforeEach} and {@code @AfterEach} methods get the same tenant. A constructor or a
 * {@code @BeforeAll} method gets another, which lasts for the class. Tests may run in parallel.
 */
public final class PortcullisExtension implements ParameterResolver, AfterEachCallback, AfterAllCallback {
  private static final ExtensionContext.Namespace NAMESPACE =
      ExtensionContext.Namespace.create(PortcullisExtension.class);

  /** JUnit calls this. */
  public PortcullisExtension() {}

  @Override
  public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
    Class<?> type = parameter.getParameter().getType();
    return type == Portcullis.class || type == TestTenant.class;
  }

  @Override
  public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
    // A store also returns its parents' values, so the key must be that of this test.
    TestTenant tenant = context.getStore(NAMESPACE)
        .computeIfAbsent(context.getUniqueId(), _ -> TestNode.shared().newTenant(), TestTenant.class);
    return parameter.getParameter().getType() == TestTenant.class ? tenant : tenant.client();
  }

  @Override
  public void afterEach(ExtensionContext context) {
    deleteTenant(context);
  }

  @Override
  public void afterAll(ExtensionContext context) {
    deleteTenant(context);
  }

  private static void deleteTenant(ExtensionContext context) {
    TestTenant tenant = context.getStore(NAMESPACE).remove(context.getUniqueId(), TestTenant.class);
    if (tenant != null) {
      tenant.close();
    }
  }
}
