import Foundation
import Logging
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import Testing

@Suite("TLS through the libraries")
struct TLSLibraryTests {
  private let directory = ReplicaDirectory()

  private func files(_ name: String) -> TLSFiles {
    let base = "\(directory.path)/old"
    return TLSFiles(certificate: "\(base)/\(name).crt", key: "\(base)/\(name).key", ca: "\(base)/ca.crt")
  }

  @Test("a client that stays open follows the replacement of its CA without a failed call")
  func rotation() async throws {
    let lifetime = Duration.seconds(86_400)
    for name in ["old", "new"] {
      let authority = CertificateDirectory("\(directory.path)/\(name)")
      _ = try authority.createAuthority(lifetime: lifetime)
      _ = try authority.issue("node", role: .node, hosts: ["127.0.0.1"], lifetime: lifetime)
      _ = try authority.issue("app", role: .writer, lifetime: lifetime)
      _ = try authority.issue("retired", role: .writer, lifetime: lifetime)
    }
    try await withServer({ $0.tls = files("node") }) { server, _ in
      try await StreamDiffClient.withClient([server.address], tls: files("app")) { client in
        _ = try await client.put([1], [1], in: .default)
        for file in ["ca.crt", "node.crt", "node.key", "app.crt", "app.key"] {
          #expect(rename("\(directory.path)/new/\(file)", "\(directory.path)/old/\(file)") == 0)
        }
        await server.reloadTLS()
        _ = try await client.put([1], [2], in: .default)
        let entry = try await client.get([1], in: .default)
        #expect(entry.value == [2])
      }
      let failure = await #expect(throws: ClientFailure.self) {
        try await StreamDiffClient.withClient([server.address], tls: files("retired")) { _ in }
      }
      #expect(failure?.kind == .refused)
    }
  }
}
