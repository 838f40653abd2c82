extension ReleaseLedger.Withdrawal {
  /// The one way past each refusal of withdrawn content.
  package static let remedy: String = "add \(Danger.withdrawn.flag) to release it again"

  /// Why `publish` and `push --tag` refuse this content, and what to do.
  package var refusal: String {
    "nothing was published, because this content was withdrawn from \(channel) \(move.attribution)\(occasion): "
      + "publish a fix, or \(Self.remedy)"
  }

  /// Why the channel does not move to a version with this content, and what to do.
  package func refusal(ofMoveTo number: UInt64) -> String {
    "\(channel) has not moved, because the content of v\(number) was withdrawn from it \(move.attribution): \(Self.remedy)"
  }

  /// A failback withdraws a version without a move, so its record begins and ends at that version.
  private var occasion: String {
    guard let from = move.from else { return "" }
    return from == move.to ? ", as v\(from)" : ", going from v\(from) back to v\(move.to)"
  }
}

extension ChannelPosition {
  /// What keeps a forward move from putting this content on the channel; `nil` if nothing does.
  package func obstacle(to root: Digest) -> ReleaseLedger.Withdrawal? {
    guard current?.root != root, let move = withdrawal(of: root) else { return nil }
    return ReleaseLedger.Withdrawal(of: root, from: channel, by: move)
  }
}

extension VersionLog.Move {
  /// Such as "by alice (breaks the login)".
  package var attribution: String {
    // A repository does not record who has moved a tag.
    guard !writer.isEmpty else { return "by a rollback" }
    let reason = message.isEmpty ? "" : " (\(printable(message.utf8)))"
    return "by \(printable(writer.utf8))\(reason)"
  }
}
