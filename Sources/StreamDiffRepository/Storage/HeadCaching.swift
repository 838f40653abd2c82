/// How long caches may keep `head`, the only object that changes for readers (RFC 9111 §5.2).
///
/// With the defaults, a release reaches a machine at most 17.5 s late: 5 s in a cache, and 1.25 intervals until its
/// next poll.
///
/// Many CDNs ignore what a reader asks for, so a pull prints its version's date.
package struct HeadCaching: Equatable, Sendable {
  /// Lets a cache ask the origin twelve times a minute, however many machines poll.
  package static let standardAge: Duration = .seconds(5)

  /// The longest lifetime that a writer stores, because it delays each release and rollback.
  package static let longestLifetime: Duration = .seconds(3600)

  /// For maintenance, which must not change how the readers' caches behave.
  package static var keepingLifetime: HeadCaching { HeadCaching(lifetime: nil) }

  /// The lifetime that a writer stores with the head. Zero makes caches ask the origin for each request, and `nil` keeps
  /// the lifetime of the head that the writer has read.
  package var lifetime: Duration? = .zero
  /// The oldest cached head that a reader asks for. Zero asks for the origin's.
  package var acceptedAge: Duration = .zero
  /// Whether the reader goes on after its first request for the head has failed.
  private var isUnattended: Bool = false

  package init() {}

  package init(lifetime: Duration?) { self.lifetime = lifetime }

  /// For a reader that polls. One second is the least that lets a cache answer.
  package init(pollingEvery interval: Duration, isUnattended: Bool = false) {
    acceptedAge = min(max(interval, .seconds(1)), Self.standardAge)
    self.isUnattended = isUnattended
  }

  /// A poll is not repeated, because the next one follows anyway, and a fleet's retries would add to an overload.
  func repeatsRequestForHead(hasReadHead: Bool) -> Bool {
    acceptedAge == .zero || !(hasReadHead || isUnattended)
  }

  /// Reads the `max-age` of a `Cache-Control` header.
  static func lifetime(in header: String?) -> Duration {
    for directive in (header ?? "").lowercased().split(whereSeparator: { $0 == "," || $0 == " " })
    where directive.hasPrefix("max-age=") {
      let seconds = UInt32(directive.dropFirst("max-age=".count)) ?? 0
      return min(.seconds(seconds), longestLifetime)
    }
    return .zero
  }

  /// The `Cache-Control` that S3 stores with an object, and sends to the caches that read it.
  /// - Parameter present: the lifetime of the head that the writer has read.
  func storedHeader(for name: String, present: Duration) -> String {
    if name == ObjectName.head { return Self.header(allowing: lifetime ?? present) }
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
