import StreamDiffCore

/// What a DEST remembers of its repository.
///
/// After a restore of the storage, a publisher without any record builds on the restored head, and no report tells it that
/// the machines refuse. `deploy` therefore follows again once its channel names a version that was signed after all others.
///
/// Until then, it follows no move to a version from before the restore.
struct FollowedHead: Sendable {
  private static let wordsOfSeenHead: Int = 5

  private let seen: SeenHead
  /// The latest date of any version that `deploy` has seen, in Unix seconds; `nil` for a pull.
  private let newestTime: UInt64?

  /// `nil` for an unsigned head, and if the stored record has no key.
  private let signer: VerifyingKey?

  /// - Parameter text: the line of a `SeenHead`, perhaps the time or "-", and perhaps the key.
  init?(_ text: String) {
    let words = text.split(whereSeparator: \.isWhitespace)
    let line = words.prefix(Self.wordsOfSeenHead).joined(separator: " ")
    guard let seen = SeenHead(line: Array(line.utf8)) else { return nil }
    self.seen = seen
    newestTime = words.dropFirst(Self.wordsOfSeenHead).first.flatMap { UInt64($0) }
    signer = words.dropFirst(Self.wordsOfSeenHead + 1).first.flatMap { VerifyingKey(text: Array($0.utf8)) }
  }

  /// - Parameter channel: that of `deploy`; `nil` for a pull.
  init(_ catalog: Catalog, on channel: VersionTag?, after earlier: FollowedHead?) {
    seen = catalog.seen
    signer = catalog.signer
    var times = catalog.head.versions.map(\.time)
    // A stolen key may have signed any date.
    let isNewKey = catalog.repository.keys.replaces(earlier?.signer, by: signer)
    times.append(isNewKey ? 0 : earlier?.newestTime ?? 0)
    newestTime = channel == nil ? nil : times.max()
  }

  var text: String {
    let line = String(decoding: seen.line, as: UTF8.self)
    let time = newestTime.map { "\($0)" }
    if let signer { return "\(line.dropLast()) \(time ?? "-") \(signer)\n" }
    return time.map { "\(line.dropLast()) \($0)\n" } ?? line
  }

  /// Refuses a head whose key has been replaced. No flag overrides that.
  func objection(toSignerOf catalog: Catalog) -> RepositoryError? {
    guard let signer, let earlier = catalog.signer, catalog.repository.keys.replaces(earlier, by: signer)
    else {
      return nil
    }
    return RepositoryError(replaced: earlier, by: signer)
  }

  /// Why the machine must not follow this head; `nil` if it may.
  func objection(to catalog: Catalog, on channel: VersionTag?) -> RepositoryError? {
    let (head, keys) = (catalog.head, catalog.repository.keys)
    // The head that this machine has seen may be a thief's.
    if head.id == seen.id, keys.replaces(signer, by: catalog.signer) { return nil }
    let number = channel.flatMap(head.tag(named:))?.version
    if head.id == seen.id, let newestTime, let named = head.versions.last(where: { $0.number == number }),
      named.time > newestTime
    {
      return nil
    }
    return seen.objection(to: head, catalog.seen)
  }
}
