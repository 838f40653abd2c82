import StreamDiffCore

/// Heals the damage that a server reports to a push, from the source of that push.
struct PushRepair {
  /// The files or keys that one warning names.
  private static let namedEntries: Int = 10

  let keyspace: KeyspaceName
  let observer: any TransferObserver

  /// - Returns: why damage remains; `nil` if none does.
  func heal(from local: LocalSource, on client: any PushClient) async -> ClientFailure? {
    let result: HealResult
    do { result = try await client.healKnownDamage(in: keyspace, from: local.content) } catch {
      return error
    }
    if result.healed > 0 {
      let pieces = result.healed == 1 ? "piece" : "pieces"
      observer.warn("healed \(result.healed) damaged \(pieces) of keyspace \(keyspace) on the server")
    }
    guard result.remaining > 0 else { return nil }
    var names = result.remainingNames.prefix(Self.namedEntries).map { "\"\(printable($0))\"" }
    if result.remainingNames.count > names.count { names.append("and more") }
    return ClientFailure(.verification, "this push has no intact copy of \(names.joined(separator: ", "))")
  }

  func warn(of problem: ClientFailure) {
    let verb = problem.kind == .verification ? "still has" : "may still have"
    observer.warn(
      "keyspace \(keyspace) \(verb) damage on the server, so pulls may fail: \(problem.detail); "
        + observer.advice(.repairDamage(in: keyspace)))
  }
}
