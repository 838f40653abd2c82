import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import Synchronization

/// Asks the server for the report of the deploy service on this machine, until that has a result.
final class FirstRoundWait: Sendable {
  private static let timeout = Duration.seconds(10)
  /// Bounds each answer, because a whole fleet may get a new token at once.
  private static let listedMachines = 1000

  private let target: ChannelReference
  private let reporter: FirstRound.Reporter
  private let restart: ContinuousClock.Instant?
  private let latest = Mutex(FirstRound.unknown(reason: "the server has not answered"))

  init(for command: ServiceCommand, token: String?, restart: ContinuousClock.Instant?) {
    var system = utsname()
    uname(&system)
    let host = withUnsafeBytes(of: system.nodename) { printable($0.prefix { $0 != 0 }) }
    target = command.target
    reporter = FirstRound.Reporter(running: command, on: host, token: token)
    self.restart = restart
  }

  /// Never throws, because the service is installed whatever happens here.
  func result(from connection: Connection) async -> FirstRound {
    do {
      _ = try await withDeadline(.now + Self.timeout) {
        try await connection.withClient { try await self.poll($0) }
      }
      return latest.withLock { $0 }
    } catch {
      let failure = ClientFailure(error)
      return failure.missingKeyspace == nil ? .unknown(reason: failure.detail) : .noVersion
    }
  }

  private func poll(_ client: StreamDiffClient) async throws {
    let position = try await client.versions(of: target.keyspace).position(of: target.channel)
    guard position.version != nil else { return latest.withLock { $0 = .noVersion } }
    var query = RolloutQuery()
    query.channel = target.channel.description
    query.listsAll = true
    query.limit = Self.listedMachines
    var backoff = Backoff(from: .milliseconds(100), to: .seconds(1))
    while true {
      let status = try await client.rollout(of: target.keyspace).status(query)
      let round = FirstRound(of: reporter, in: status, sinceRestart: restart?.duration(to: .now))
      latest.withLock { $0 = round }
      guard round.isPending else { return }
      try await backoff.wait()
    }
  }
}
