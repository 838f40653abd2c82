import Foundation
import Logging
import StreamDiffCore
import StreamDiffService
import StreamDiffSync
import Testing

/// A push replaces a file after a reader has fetched its record, and before it fetches the pieces.
@Suite struct ReplacedFileTests {
  private struct Outcome {
    var emitted: [UInt8] = []
    var recordReads = 0
    var failure: ClientFailure?
  }

  private static func content(_ number: Int, size: Int) -> [UInt8] {
    var random = SplitMix64(seed: UInt64(number))
    return (0..<size).map { _ in UInt8(truncatingIfNeeded: random.next()) }
  }

  private static func read(size: Int, replacements: Int, in source: String, from client: StreamDiffClient)
    async throws -> Outcome
  {
    let name = Array("file".utf8)
    var outcome = Outcome()
    var emitted: [UInt8] = []
    func push(_ number: Int) async throws {
      try Data(content(number, size: size)).write(to: URL(filePath: source + "/file"))
      _ = try await client.push(source)
    }
    try await push(0)
    do {
      let isFound = try await DirectoryListing.read(
        name, in: .default, from: client, emit: { emitted += $0 },
        currentRecord: {
          let record = try await client.get(DirectoryKey.record(name)).value
          outcome.recordReads += 1
          if outcome.recordReads <= replacements { try await push(outcome.recordReads) }
          return record
        })
      #expect(isFound)
    } catch let failure as ClientFailure {
      outcome.failure = failure
    }
    outcome.emitted = emitted
    return outcome
  }

  private func read(size: Int, replacements: Int) async throws -> Outcome {
    let directory = ReplicaDirectory()
    defer { extendLifetime(directory) }
    let source = directory.path + "/source"
    try FileManager.default.createDirectory(atPath: source, withIntermediateDirectories: true)
    let configuration = ServerConfiguration(directory: directory.path + "/data", port: 0)
    return try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { client in
        try await Self.read(size: size, replacements: replacements, in: source, from: client)
      }
    }
  }

  @Test("the read starts again, and returns the new content", arguments: [1, 200_000])
  func startsAgain(size: Int) async throws {
    let outcome = try await read(size: size, replacements: 2)
    #expect(outcome.emitted == Self.content(2, size: size))
    #expect(outcome.recordReads == 3)
  }

  @Test("the read gives up on a file that is replaced every time")
  func givesUp() async throws {
    let outcome = try await read(size: 100, replacements: .max)
    #expect(outcome.failure?.description.contains("file was changed while it was read") == true)
    #expect(outcome.recordReads == DirectoryListing.maximumAttempts)
  }
}
