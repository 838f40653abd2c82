/// How long caches may keep `head`, the only object that changes for readers (RFC 9111 §5.2).
package struct HeadCaching: Equatable, Sendable {
  /// Lets a cache ask the origin twelve times a minute, however many machines poll.
  package static let standardAge: Duration = .seconds(5)

  /// The lifetime that a writer stores with the head. Zero makes caches ask the origin for each request.
  package var lifetime: Duration = .zero
  /// The oldest cached head that a reader asks for. Zero asks for the origin's.
  package var acceptedAge: Duration = .zero

  package init() {}

  package init(lifetime: Duration) { self.lifetime = lifetime }

  /// For a reader that polls. One second is the least that lets a cache answer.
  package init(pollingEvery interval: Duration) {
    acceptedAge = min(max(interval, .seconds(1)), Self.standardAge)
  }

  /// The `Cache-Control` that S3 stores with an object, and sends to the caches that read it.
  func storedHeader(for name: String) -> String {
    if name == ObjectName.head { return Self.header(allowing: lifetime) }
    return ObjectName.isMutable(name) ? "no-cache" : "max-age=31536000, immutable"
  }

  /// The `Cache-Control` of a request for an object.
  func requestHeader(for name: String) -> String? {
    if name == ObjectName.head { return Self.header(allowing: acceptedAge) }
    return ObjectName.isMutable(name) ? "no-cache" : nil
  }

  private static func header(allowing age: Duration) -> String {
    let seconds = age.components.seconds
    return seconds > 0 ? "max-age=\(seconds)" : "no-cache"
  }
}
