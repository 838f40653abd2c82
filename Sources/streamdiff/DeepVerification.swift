import ArgumentParser
import StreamDiffCore
import StreamDiffService
import Synchronization

/// What `verify --deep` does: has replicas read everything that they hold, one after another, and prints what each has found.
struct DeepVerification {
  /// What is known of one replica.
  private struct Finding {
    let address: String
    let result: Result<StateReading, ClientFailure>

    var failure: ExitCode? {
      switch result {
      case .success(let reading):
        reading.damageCount > 0 ? Exit.verification : reading.isComplete ? nil : Exit.unreachable
      case .failure(let failure): Exit.code(of: failure)
      }
    }
  }

  /// One for each replica.
  let servers: [(address: String, connection: Connection)]
  let isJSON: Bool

  /// - Throws: the exit code: damage counts more than a replica that cannot be asked.
  func run() async throws {
    var findings: [Finding] = []
    for (address, connection) in servers {
      let finding = Finding(address: address, result: await read(connection))
      findings.append(finding)
      if !isJSON { Output.print(Self.lines(finding, on: connection).joined(separator: "\n")) }
    }
    let failures = findings.compactMap(\.failure)
    if isJSON {
      Output.print(
        JSON.object([
          ("sound", .bool(failures.isEmpty)), ("replicas", .array(findings.map(Self.json))),
        ]).text)
    }
    if let failure = failures.first(where: { $0 == Exit.verification }) ?? failures.first { throw failure }
  }

  private func read(_ connection: Connection) async -> Result<StateReading, ClientFailure> {
    let meter = ReadingMeter()
    do {
      let reading = try await connection.withClient { client in
        try await client.checkResponds()
        return try await ProgressBar.show({ meter.reading }, isOn: !isJSON) {
          try await client.readState { meter.update($0) }
        }
      }
      return .success(reading)
    } catch {
      return .failure(ClientFailure(error))
    }
  }

  // MARK: Output

  private static func lines(_ finding: Finding, on connection: Connection) -> [String] {
    switch finding.result {
    case .failure(let failure):
      return ["\(finding.address): not read: \(failure.detail)\(Exit.advice(for: failure, on: connection))"]
    case .success(let reading):
      let verdict =
        reading.damageCount > 0
        ? "\(reading.damageCount) damaged" : reading.isComplete ? "sound" : "not all was read"
      let head =
        "member \(reading.nodeID)   \(finding.address): \(verdict), \(reading.entries) stored entries of "
        + "\(readable(bytes: reading.bytes)) in \(fixed(reading.elapsed.seconds, digits: 2)) s "
        + "(\(readable(bytes: UInt64(reading.bytesPerSecond)))/s)"
      var lines = [head]
      for damage in reading.damages {
        let place = damage.keyspace.map { "\($0) \"\(printable(damage.key))\": " } ?? ""
        lines.append("damage   \(place)\(printable(damage.detail.utf8))")
      }
      let rest = reading.damageCount - reading.damages.count
      return rest > 0 ? lines + ["damage   … and \(rest) more"] : lines
    }
  }

  private static func json(_ finding: Finding) -> JSON {
    switch finding.result {
    case .failure(let failure):
      return .object([("address", .string(finding.address)), ("failure", .string(failure.detail))])
    case .success(let reading):
      let damages = reading.damages.map { damage in
        JSON.object(
          [("keyspace", .optional(damage.keyspace))] + JSON.key(damage.key)
            + [("detail", .string(damage.detail))])
      }
      return .object([
        ("address", .string(finding.address)), ("node_id", .number(reading.nodeID)),
        ("complete", .bool(reading.isComplete)), ("entries", .number(reading.entries)),
        ("bytes", .number(reading.bytes)), ("seconds", .decimal(reading.elapsed.seconds)),
        ("bytes_per_second", .decimal(reading.bytesPerSecond)),
        ("damage_count", .number(reading.damageCount)),
        ("damages", .array(damages)),
      ])
    }
  }
}

/// How far a replica is that reads everything, for a progress bar.
final class ReadingMeter: Sendable {
  private let state = Mutex(ProgressReading(.reading))

  var reading: ProgressReading { state.withLock { $0 } }

  func update(_ reading: StateReading) {
    state.withLock { $0 = .init(.reading, done: UInt64(reading.bytes), of: UInt64(reading.totalBytes)) }
  }
}
