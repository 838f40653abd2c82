import ArgumentParser
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension Push {
  /// Refuses what `--repo` cannot honor, and paths that the push would publish by mistake.
  func validateRepository() throws {
    guard let url = repository.repo else { return }
    let forServers = [
      ("--server", server.server != nil), ("--remote", server.remote != nil), ("--zone", server.zone != nil),
      ("--token-file", server.tokenFile != nil), ("--login", server.login), ("--force", flags.force),
      ("--trace", flags.trace != nil),
    ]
    if let flag = forServers.first(where: \.1)?.0 ?? tunables.firstForServers.map({ "--\($0.name)" }) {
      throw ValidationError("\(flag) has no effect with --repo, which needs no server")
    }
    if store.ttl {
      throw ValidationError(
        "--ttl cannot be used with --repo, which carries no deadlines: push to a group, then run `repo backup`"
      )
    }
    do {
      _ = try versions.tag.flatMap { VersionTag($0) }.map { try RepositoryHead.Tagging($0, moves: false) }
    } catch {
      throw ValidationError("\(error)")
    }
    guard source.local != nil, !source.isStream else { return }
    var paths = [
      ("--sign-key", repository.keys.signKey), ("--encrypt-key", repository.keys.reading.encryptKey),
    ]
    if case .directory(let path)? = try? RepositoryAddress(url).location { paths.append(("--repo", path)) }
    for case (let flag, let path?) in paths where PathIdentity.isWithin(path, source.text) {
      throw ValidationError(
        "\(flag) \(PathText.display(path)) is inside \(source.text), so the push would publish it: move it elsewhere"
      )
    }
  }

  /// Runs `body` with the repository, or else with the server.
  func withDestination(on connection: Connection, _ body: (any PushClient) async throws -> PushResult)
    async throws -> PushResult
  {
    guard let target = try repository.open()?.limited(to: tunables.rateMax) else {
      return try await connection.client().closing { client in
        let outages = Task { if flags.follow { try await client.reportOutages(to: Output.complain) } }
        defer { outages.cancel() }
        return try await body(client)
      }
    }
    return try await RepositoryPush.with(target, warn: { Output.complain($0) }) { try await body($0) }
  }
}
