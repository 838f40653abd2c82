import StreamDiffCore

/// What a DEST remembers of its repository.
///
/// After a restore of the storage, a publisher without any record builds on the restored head, and no report tells it that
/// the machines refuse. `deploy` therefore follows again once its channel names a version that was signed after all others.
struct FollowedHead: Sendable {
  private static let wordsOfSeenHead: Int = 5

  private let seen: SeenHead
  /// The latest date of any version that `deploy` has seen, in Unix seconds; `nil` for a pull.
  private let newestTime: UInt64?

  /// - Parameter text: the line of a `SeenHead`, and perhaps the time.
  init?(_ text: String) {
    let words = text.split(whereSeparator: \.isWhitespace)
    let line = words.prefix(Self.wordsOfSeenHead).joined(separator: " ")
    guard let seen = SeenHead(line: Array(line.utf8)) else { return nil }
    self.seen = seen
    newestTime = words.dropFirst(Self.wordsOfSeenHead).first.flatMap { UInt64($0) }
  }

  /// - Parameter channel: that of `deploy`; `nil` for a pull.
  init(_ catalog: Catalog, on channel: VersionTag?, after earlier: FollowedHead?) {
    seen = catalog.seen
    let times = catalog.head.versions.map(\.time) + [earlier?.newestTime ?? 0]
    newestTime = channel == nil ? nil : times.max()
  }

  var text: String {
    let line = String(decoding: seen.line, as: UTF8.self)
    guard let newestTime else { return line }
    return "\(line.dropLast()) \(newestTime)\n"
  }

  /// Why the machine must not follow this head; `nil` if it may.
  func objection(to catalog: Catalog, on channel: VersionTag?) -> RepositoryError? {
    let head = catalog.head
    let number = channel.flatMap(head.tag(named:))?.version
    if head.id == seen.id, let newestTime, let named = head.versions.last(where: { $0.number == number }),
      named.time > newestTime
    {
      return nil
    }
    return seen.objection(to: head, catalog.seen)
  }
}
