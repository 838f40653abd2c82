import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffStores

/// `push --repair`
extension Push {
  func validateRepair() throws {
    guard flags.repair else { return }
    if repository.repo != nil {
      throw ValidationError("--repair heals a server: for a repository, see `streamdiff help repo`")
    }
    let others = [
      ("--follow", flags.follow), ("--base", flags.base != nil), ("--tag", versions.tag != nil),
      ("--message", versions.message != nil), ("--if-root", versions.ifRoot != nil),
      ("--delete-anyway", flags.deleteAnyway), ("--force", flags.force), ("--keep-base", flags.keepBase),
    ]
    if let flag = others.first(where: \.1)?.0 {
      throw ValidationError("--repair publishes and deletes nothing: leave out \(flag)")
    }
    if flags.dryRun {
      throw ValidationError("--repair changes no content; `streamdiff verify --deep` lists the damage")
    }
  }

  /// Heals each server in `--server`, one after another.
  func repair(excluding patterns: [String], observer: any TransferObserver, on connection: Connection)
    async throws
  {
    var options = PushOptions(exclude: patterns)
    options.flagPatterns = flags.exclusions.exclude
    options.format = flags.input.format
    (options.copiesLinks, options.secrets) = (flags.input.copyLinks, secrets(of: connection))
    options.exportedKeyspace = flags.fromKeyspace.flatMap { KeyspaceName($0) }
    let healing = try await Healing(
      from: store.location(source, server, for: .push(allowsStale: flags.allowStale)),
      to: flags.keyspace.name,
      options: options, observer: observer)
    var replicas: [JSON] = []
    var exit: ExitCode?
    for (address, replicaConnection) in connection.forEachServer() {
      do {
        let result = try await replicaConnection.withClient { client in
          try await client.checkResponds()
          return try await healing.run(client)
        }
        replicas.append(Self.json(result, from: address))
        report(result, from: address)
        if result.remaining > 0 { exit = exit ?? Exit.verification }
      } catch {
        let failure = ClientFailure(error)
        Output.complain("\(address): \(failure.detail)\(Exit.advice(for: failure, on: connection))")
        replicas.append(.object([("address", .string(address)), ("failure", .string(failure.detail))]))
        exit = exit ?? Exit.code(of: failure)
      }
    }
    if server.json { Output.print(JSON.object([("replicas", .array(replicas))]).text) }
    if let exit { throw exit }
  }

  private func report(_ result: HealResult, from address: String) {
    let damaged = result.healed + result.remaining
    let outcome =
      damaged == 0
      ? "no damage" : "healed \(result.healed) of \(damaged) damaged piece\(damaged == 1 ? "" : "s")"
    if !server.json {
      Output.print("member \(result.nodeID)   \(address): \(outcome) in \(flags.keyspace.name)")
    }
    guard result.remaining > 0 else { return }
    Output.complain(
      "\(PathText.display(source.text)) does not have the lost content under these names. It may belong to an older "
        + "version: repeat the repair with a copy of that.")
    for name in result.remainingNames { Output.note("  \(printable(name))\n") }
  }

  private static func json(_ result: HealResult, from address: String) -> JSON {
    .object([
      ("address", .string(address)), ("node_id", .number(result.nodeID)), ("healed", .number(result.healed)),
      ("remaining", .number(result.remaining)),
      ("damaged", .array(result.remainingNames.map { .string(printable($0)) })),
    ])
  }
}
