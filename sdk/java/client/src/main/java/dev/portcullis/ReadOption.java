package dev.portcullis;

import dev.portcullis.v1.Consistency;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.function.Consumer;

/** Configures a check, a lookup or a read. */
public final class ReadOption {
  private final Consumer<Settings> change;

  private ReadOption(Consumer<Settings> change) {
    this.change = change;
  }

  /**
   * Adds up to 100 relationships that hold for this check or lookup only, such as the groups in a user's token. Giving
   * any requires the right {@code contextualize}.
   */
  public static ReadOption contextual(Collection<Relationship> relationships) {
    List<String> texts = relationships.stream().map(Relationship::toString).toList();
    return new ReadOption(settings -> settings.relationships.addAll(texts));
  }

  /** Selects another mode than linearizable. A weaker one can allow access that has been revoked. */
  public static ReadOption consistency(Consistency consistency) {
    Objects.requireNonNull(consistency);
    return new ReadOption(settings -> settings.consistency = consistency);
  }

  /** Marks checks that only decide what to show, so that their denials raise no alerts. */
  public static ReadOption asFilter() {
    return new ReadOption(settings -> settings.isFilter = true);
  }

  static Settings combine(ReadOption... options) {
    Settings settings = new Settings();
    for (ReadOption option : options) {
      option.change.accept(settings);
    }
    return settings;
  }

  static final class Settings {
    final List<String> relationships = new ArrayList<>();
    Consistency consistency = Consistency.getDefaultInstance();
    boolean isFilter;
  }
}
