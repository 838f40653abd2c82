import StreamDiffService
import StreamDiffTransport

extension StreamDiffClient {
  /// The client of the setup commands. It requires TLS, and connects at its first call.
  /// - Parameter retries: whether a call is tried again after every server has failed once.
  static func forSetup(_ servers: [ServerAddress], files: TLSFiles, retries: Bool = false) throws
    -> StreamDiffClient
  {
    let dialer = try Dialer(allowsCleartext: false, files: files)
    return try StreamDiffClient(servers, dialer: dialer, isPatient: retries, readsLocally: false) { _ in }
  }

  /// A client that tries each server once.
  static func once(to servers: [ServerAddress], files: TLSFiles) async throws -> StreamDiffClient {
    try await forSetup(servers, files: files).opened(awaitingAcceptance: true)
  }
}
