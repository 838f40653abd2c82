extension BatchRollout {
  /// Why the rollout has halted, such as "v8 failed on web-2: its health check failed after 6 s". The text is untrusted.
  package var haltReason: String? {
    guard let halt else { return nil }
    let version = content.name
    let others = halt.failures > 1 ? " and \(halt.failures - 1) more" : ""
    let failure = "\(version) failed on \(halt.name)\(others)"
    let timeout = TimeSpan(policy.timeout)
    switch halt.cause {
    case .failed, .notReady: return "\(failure): \(halt.detail)"
    case .silent: return "\(failure): it fell silent"
    case .timeout: return "\(failure): its turn took longer than \(timeout)"
    case .rollback:
      let author = WriterText.short(halt.name)
      return "\(version) was dropped by \(author)\(halt.detail.isEmpty ? "" : " (\(halt.detail))")"
    case .incompleteList:
      return "\(version) was dropped, because the list of machines was incomplete for \(timeout)"
    case .unproven:
      return "\(version) was dropped, because all machines stopped before any had finished its turn"
    case .tooManyTags:
      return "\(version) was dropped, because the keyspace has too many tags to move \(channel)"
    }
  }
}
