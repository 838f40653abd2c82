import StreamDiffFiles
import Synchronization

/// Adds the headers of a file to the requests for one origin. It follows redirects itself, because libcurl would send
/// such headers to every server.
final class PrivateHeaderSender: HTTPSender {
  private let sender: any HTTPSender
  private let path: String
  private let environment: StorageEnvironment
  private let file: Mutex<HeaderFile>

  init(headersAt path: String, in environment: StorageEnvironment, sender: any HTTPSender) throws {
    (self.sender, self.path, self.environment) = (sender, path, environment)
    file = Mutex(try HeaderFile(at: path, in: environment))
  }

  /// After a refusal, it reads the file again, since another program may have renewed a token in it.
  func send(_ request: HTTPRequest) async throws -> HTTPResponse {
    let known = file.withLock { $0 }
    let response = try await sender.follow(request, adding: known.headers)
    // A second read of a pipe would block, or find nothing.
    guard [401, 403].contains(response.status), PathText.isFile(path),
      let current = try? HeaderFile(at: path, in: environment), current != known
    else { return response }
    file.withLock { $0 = current }
    return try await sender.follow(request, adding: current.headers)
  }
}
