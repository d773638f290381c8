package dev.portcullis;

import java.net.Inet4Address;
import java.net.InetAddress;
import java.util.List;
import java.util.regex.Pattern;

/** A configured {@code host:port}. */
record Endpoint(String host, int port) {
  private static final Pattern FORM = Pattern.compile("(\\[[0-9a-fA-F:.]+]|[\\w.-]+):(\\d{1,5})");
  private static final int PORT_MAX = 65_535;

  static Endpoint parse(String text) {
    var parts = FORM.matcher(Require.text("endpoint", text));
    int port = parts.matches() ? Integer.parseInt(parts.group(2)) : 0;
    Require.that(port > 0 && port <= PORT_MAX, "`" + text + "` is not an endpoint: expected `host:port`");
    Require.that(!text.contains("_"),
        "gRPC does not accept the underscore in `" + text + "`: use an alias or an IP address");
    return new Endpoint(parts.group(1), port);
  }

  /** Returns one address for each node. A name with just one IPv4 and one IPv6 address is one node. */
  List<String> nodesAmong(List<InetAddress> addresses) {
    long ipv4 = addresses.stream().filter(Inet4Address.class::isInstance).count();
    if (ipv4 <= 1 && addresses.size() - ipv4 <= 1) {
      return List.of(toString());
    }
    return addresses.stream()
        .map(each -> each instanceof Inet4Address ? each.getHostAddress() : "[" + each.getHostAddress() + "]")
        .map(address -> address + ":" + port).sorted().toList();
  }

  @Override
  public String toString() {
    return host + ":" + port;
  }
}
