extension ReleaseLedger.Withdrawal {
  /// Why `publish` refuses this content, and what to do.
  package var refusal: String {
    "nothing was published, because this content was withdrawn from \(channel) \(move.attribution)\(occasion): "
      + "publish a fix, or add \(Danger.withdrawn.flag) to release it again"
  }

  /// A failback withdraws a version without a move, so its record begins and ends at that version.
  private var occasion: String {
    guard let from = move.from else { return "" }
    return from == move.to ? ", as v\(from)" : ", going from v\(from) back to v\(move.to)"
  }
}

extension PublishRequest {
  /// Why a push must not move its tag to this content. A pipeline that runs again would otherwise undo a rollback.
  /// - Parameter ledger: is called only for a push that moves a tag.
  package func refusal(ofMoveTo root: Digest, by ledger: () async throws -> ReleaseLedger) async rethrows
    -> String?
  {
    guard movesTag, let tag, let move = try await ledger().withdrawal(of: root, from: tag) else { return nil }
    return "nothing was published, because this content was withdrawn from \(tag) \(move.attribution): "
      + "push a fix, or push it without --tag and --move, and then move \(tag) to that version"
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
