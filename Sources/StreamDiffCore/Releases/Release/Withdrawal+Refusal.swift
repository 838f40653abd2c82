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

extension VersionLog.Move {
  /// Such as "by alice (breaks the login)".
  package var attribution: String {
    // A repository does not record who has moved a tag.
    guard !writer.isEmpty else { return "by a rollback" }
    let reason = message.isEmpty ? "" : " (\(printable(message.utf8)))"
    return "by \(printable(writer.utf8))\(reason)"
  }
}
