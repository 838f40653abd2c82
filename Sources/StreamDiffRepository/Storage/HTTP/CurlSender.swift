import Glibc
import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// Sends requests with libcurl, on threads of its own.
final class CurlSender: HTTPSender {
  private static let threads = ReadPool(threads: StorageLimits.connections, queued: 0)

  /// Joins a request with the connection that a thread picks for it later.
  private final class Cancellation: Sendable {
    private let state = Mutex<(isCancelled: Bool, connection: CurlConnection?)>((false, nil))

    func attach(_ connection: CurlConnection) {
      state.withLock { state in
        state.connection = connection
        if state.isCancelled { connection.cancel() }
      }
    }

    /// - Returns: whether the connection is still usable.
    func detach() -> Bool {
      state.withLock { state in
        state.connection = nil
        return !state.isCancelled
      }
    }

    func cancel() {
      state.withLock { state in
        state.isCancelled = true
        state.connection?.cancel()
      }
    }
  }

  private let authorities: CertificateAuthorities
  /// At most one for each thread. The last one was used most recently, and is the most likely to be still open.
  private let idle = Mutex<[CurlConnection]>([])

  init(authorities: CertificateAuthorities) { self.authorities = authorities }

  func send(_ request: HTTPRequest) async throws -> HTTPResponse {
    let cancellation = Cancellation()
    return try await withTaskCancellationHandler {
      try await Self.threads.run { [self] in
        let connection = try idle.withLock { $0.popLast() } ?? CurlConnection(authorities: authorities)
        cancellation.attach(connection)
        let result = Result { try connection.perform(request) }
        // A failure ends the handle's use: after a malformed proxy, libcurl 7.88 refuses the options of the next request.
        if cancellation.detach(), case .success = result { idle.withLock { $0.append(connection) } }
        return try result.get()
      }
    } onCancel: {
      cancellation.cancel()
    }
  }
}

/// The certificates that an HTTPS server must chain to. Without a file or a directory, libcurl's defaults apply.
package struct CertificateAuthorities: Equatable {
  var file: String?
  var directory: String?

  /// - Parameter preferred: a file that overrides the variables.
  init(_ environment: StorageEnvironment, preferred: String? = nil) {
    file = preferred ?? environment["CURL_CA_BUNDLE"] ?? environment["SSL_CERT_FILE"]
    directory = preferred == nil ? environment["SSL_CERT_DIR"] : nil
    // A bundled libcurl knows only the place of the system that built it.
    if file == nil, directory == nil, access(SystemAuthorities.debian, F_OK) != 0 {
      file = SystemAuthorities.files.first { access($0, R_OK) == 0 }
    }
  }
}
