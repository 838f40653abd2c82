import StreamDiffCore
import StreamDiffWire

/// Runs the session of a push, and heals the damage that the server reports from the same source, as `InheritedDamage` decides.
struct HealingPush {
  /// The files or keys that one warning names.
  private static let namedEntries: Int = 10

  let local: LocalSource
  let client: any PushClient
  let options: SyncOptions
  let observer: any TransferObserver

  func run() async throws -> SyncReport {
    var damage = InheritedDamage(isRefused: options.publish?.needsIntact == true)
    while true {
      var session = options
      session.publish = options.publish.map(damage.addChecks)
      let report: SyncReport
      do { report = try await local.push(to: client, options: session) } catch {
        guard error.statusReason == .knownDamage, session.publish?.needsIntact == true else { throw error }
        let problem = await heal()
        if let problem, problem.reason == .sourceChanged { throw problem }
        damage.repaired(isComplete: problem == nil)
        guard damage.endsPush else { continue }
        let cause = problem.map { " (\($0.detail))" } ?? ""
        throw ClientFailure(
          .verification,
          "nothing was published, because the version would have damage that could not be healed\(cause): \(error.detail)"
        )
      }
      if damage.mayRemain, let problem = await heal() { warn(of: problem) }
      return report
    }
  }

  /// - Returns: why damage remains; `nil` if none does.
  private func heal() async -> ClientFailure? {
    let result: HealResult
    do { result = try await client.healKnownDamage(in: options.keyspace, from: local.content) } catch {
      return error
    }
    if result.healed > 0 {
      let pieces = result.healed == 1 ? "piece" : "pieces"
      observer.warn("healed \(result.healed) damaged \(pieces) of keyspace \(options.keyspace) on the server")
    }
    guard result.remaining > 0 else { return nil }
    var names = result.remainingNames.prefix(Self.namedEntries).map { "\"\(printable($0))\"" }
    if result.remainingNames.count > names.count { names.append("and more") }
    return ClientFailure(.verification, "this push has no intact copy of \(names.joined(separator: ", "))")
  }

  private func warn(of problem: ClientFailure) {
    let verb = problem.kind == .verification ? "still has" : "may still have"
    observer.warn(
      "keyspace \(options.keyspace) \(verb) damage on the server, so pulls may fail: \(problem.detail); "
        + observer.advice(.repairDamage(in: options.keyspace)))
  }
}
