/// What became of an atomic push whose client connects again.
package enum EarlierPush: Hashable, Sendable {
  case unpublished
  /// - Parameter isNew: false if the head already had the push's content.
  case published(VersionRecord, isNew: Bool)
  /// The push was published, but its version is no longer retained.
  case forgotten

  /// A draft ends by its publication or by the revocation of its session. A session without a draft that is not revoked has
  /// therefore published, whether or not its version is retained.
  /// - Parameters:
  ///   - record: the session's record, read no earlier than `state`.
  ///   - index: the log index of `state` and `versions`.
  package init(
    of session: SessionID, record: SessionRecord?, state: VersionState, versions: [VersionRecord],
    at index: LogIndex
  ) {
    if let own = versions.version(publishedBy: session) {
      self = .published(own, isNew: true)
    } else if let fence = record?.fence, fence != SessionRecord.revoked, state.since < fence, fence <= index,
      state.draft?.session != session
    {
      let head: VersionRecord? = versions.last { $0.index <= fence }
      self =
        head.flatMap { versions.retainsAll(after: fence) ? .published($0, isNew: false) : nil } ?? .forgotten
    } else {
      self = .unpublished
    }
  }
}

extension [VersionRecord] {
  /// Whether these retained versions are known to include every one that was published after a log index.
  package func retainsAll(after index: LogIndex) -> Bool {
    guard let head = last else { return true }
    let before: UInt64 = last { $0.index <= index }?.number.rawValue ?? 0
    return head.number.rawValue - before == UInt64(count { $0.index > index })
  }
}
