extension HTTPSender {
  /// Sends a request, and a further one for each redirect.
  /// - Parameter headers: go only to the origin of `request`.
  func follow(_ request: HTTPRequest, adding headers: [String: String] = [:]) async throws -> HTTPResponse {
    var next = request
    next.followsRedirects = false
    next.headers.merge(headers) { own, _ in own }
    for _ in 0...StorageLimits.redirects {
      let response = try await send(next)
      guard [301, 302, 303, 307, 308].contains(response.status), let target = response.headers[.location]
      else {
        return response
      }
      guard let destination = origin(of: target),
        destination.hasPrefix("https:") || request.url.hasPrefix("http:")
      else { throw redirectFailure("the server redirects from HTTPS to HTTP, or to another protocol") }
      // The headers do not return with a redirect back to the origin, whose path another server has chosen.
      if destination != origin(of: request.url) { next.headers = request.headers }
      // Some servers leave spaces in the address, which libcurl refuses in a request.
      next.url = target.split(separator: " ", omittingEmptySubsequences: false).joined(separator: "%20")
    }
    throw redirectFailure("the server redirects more than \(StorageLimits.redirects) times")
  }
}

/// The scheme, host and port of a URL (RFC 6454). A user name stays part of it, and so makes another origin.
private func origin(of url: String) -> String? {
  let url = url.lowercased()
  for (scheme, port) in [("http://", ":80"), ("https://", ":443")] where url.hasPrefix(scheme) {
    let authority = url.dropFirst(scheme.count).prefix { !"/?#".contains($0) }
    return scheme + authority.dropLast(authority.hasSuffix(port) ? port.count : 0)
  }
  return nil
}

private func redirectFailure(_ detail: String) -> HTTPFailure {
  HTTPFailure(cause: .permanent, wasSent: true, detail: detail)
}
