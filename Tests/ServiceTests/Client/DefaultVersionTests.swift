import Foundation
import Logging
import StreamDiffService
import Testing

private let key: [UInt8] = Array("page".utf8)

@Suite final class DefaultVersionTests {
  private let directory = ReplicaDirectory()

  /// Publishes v1 and v2 of a directory or of keys, and leaves `stable` on v1.
  private func withRollback(ofFiles: Bool, _ body: (StreamDiffClient) async throws -> Void) async throws {
    let configuration = ServerConfiguration(directory: directory.path + "/data", port: 0)
    try await StreamDiffServer.withServer(configuration, logger: .quiet) { server in
      try await StreamDiffClient.withClient([server.address]) { client in
        var options = PushOptions()
        options.isAtomic = true
        for text in ["good", "bad"] {
          let source = "\(directory.path)/\(text)"
          if ofFiles {
            try FileManager.default.createDirectory(atPath: source, withIntermediateDirectories: true)
          }
          let content = ofFiles ? text : "{\"key\":\"page\",\"value\":\"\(text)\"}\n"
          try content.write(toFile: ofFiles ? source + "/page" : source, atomically: false, encoding: .utf8)
          _ = try await client.push(source, options: options)
          try await client.versions().move("stable", to: "@newest")
        }
        try await client.versions().rollback("stable")
        try await body(client)
      }
    }
  }

  /// What each of the library's reads of a key shows.
  private static func reads(of client: StreamDiffClient) async throws -> Set<String> {
    var values: [[UInt8]?] = []
    values.append(try await client.get(key).value)
    values.append(try await client.prove(key)?.value)
    try await client.scan(prefix: []) { page in values += page.entries.map(\.value) }
    values.append(
      try await client.withVersion(client.hasChosenVersion ? "@newest" : nil) {
        try await $0.get(key).value
      })
    return Set(values.map { String(decoding: $0 ?? [], as: UTF8.self) })
  }

  @Test("reads of keys show stable, also in a snapshot, and refuse once it is removed")
  func keys() async throws {
    try await withRollback(ofFiles: false) { client in
      #expect(try await Self.reads(of: client) == ["good"])
      #expect(try await Self.reads(of: client.newest) == ["bad"])
      let index = try await client.createSnapshot().index
      try await client.versions().untag("stable")
      #expect(try await client.withSnapshot(at: index) { try await Self.reads(of: $0) } == ["good"])
      let failure = await #expect(throws: ClientFailure.self) { try await client.get(key) }
      #expect(failure?.kind == .refused)
      #expect(try await client.newest.get(key).version == 2)
    }
  }

  @Test("files, pulls and comparisons show stable")
  func files() async throws {
    try await withRollback(ofFiles: true) { client in
      var content: [UInt8] = []
      _ = try await DirectoryListing.read(key, in: .default, from: client) { content += $0 }
      #expect(content == Array("good".utf8))
      #expect(try await client.verify(directory.path + "/good").isEqual)
      #expect(try await client.newest.verify(directory.path + "/bad").isEqual)
      #expect(try await client.pull(to: directory.path + "/copy").version == 1)
      #expect(try await client.newest.pull(to: directory.path + "/copy").version == 2)
    }
  }
}
