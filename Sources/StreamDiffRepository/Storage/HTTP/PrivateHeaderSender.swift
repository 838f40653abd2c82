import Synchronization

/// Adds the headers of a file to the requests for one origin. It follows redirects itself, because libcurl would send
/// such headers to every server.
final class PrivateHeaderSender: HTTPSender {
  private let sender: any HTTPSender
  private let origin: String?
  private let path: String
  private let environment: StorageEnvironment
  private let file: Mutex<HeaderFile>

  init(headersAt path: String, for url: String, in environment: StorageEnvironment, sender: any HTTPSender)
    throws
  {
    (self.sender, self.path, self.environment, origin) = (sender, path, environment, Self.origin(of: url))
    file = Mutex(try HeaderFile(at: path, in: environment))
  }

  /// After a refusal, it reads the file again, since another program may have renewed a token in it.
  func send(_ request: HTTPRequest) async throws -> HTTPResponse {
    let known = file.withLock { $0 }
    let response = try await follow(request, adding: known)
    guard [401, 403].contains(response.status), HeaderFile.isRereadable(path),
      let current = try? HeaderFile(at: path, in: environment), current != known
    else { return response }
    file.withLock { $0 = current }
    return try await follow(request, adding: current)
  }

  private func follow(_ request: HTTPRequest, adding file: HeaderFile) async throws -> HTTPResponse {
    var next = request
    next.followsRedirects = false
    next.headers.merge(file.headers) { own, _ in own }
    for _ in 0...StorageLimits.redirects {
      let response = try await sender.send(next)
      guard [301, 302, 303, 307, 308].contains(response.status), let target = response.headers[.location]
      else {
        return response
      }
      guard let destination = Self.origin(of: target),
        destination.hasPrefix("https:") || request.url.hasPrefix("http:")
      else { throw Self.failure("the server redirects from HTTPS to HTTP, or to another protocol") }
      // The headers do not return with a redirect back to the origin, whose path another server has chosen.
      if destination != origin { next.headers = request.headers }
      next.url = target
    }
    throw Self.failure("the server redirects more than \(StorageLimits.redirects) times")
  }

  /// The scheme, host and port of a URL (RFC 6454). A user name stays part of it, and so makes another origin.
  private static func origin(of url: String) -> String? {
    let url = url.lowercased()
    for (scheme, port) in [("http://", ":80"), ("https://", ":443")] where url.hasPrefix(scheme) {
      let authority = url.dropFirst(scheme.count).prefix { !"/?#".contains($0) }
      return scheme + authority.dropLast(authority.hasSuffix(port) ? port.count : 0)
    }
    return nil
  }

  private static func failure(_ detail: String) -> HTTPFailure {
    HTTPFailure(cause: .permanent, wasSent: true, detail: detail)
  }
}
