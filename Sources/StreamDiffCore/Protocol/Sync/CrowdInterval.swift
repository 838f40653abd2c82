/// Stretches the interval of a message that a server repeats for each client, so that a crowd does not multiply its cost.
package enum CrowdInterval {
  /// The time that each client adds: all together get about 500 messages a second, until `longest` is reached.
  private static let perClient = Duration.milliseconds(2)
  /// Well below the minute after which clients and most proxies give up.
  package static let longest = Duration.seconds(10)

  package static func stretching(_ usual: Duration, for clients: Int) -> Duration {
    max(usual, min(perClient * clients, longest))
  }
}
