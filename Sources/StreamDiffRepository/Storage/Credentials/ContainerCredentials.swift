import StreamDiffCore
import StreamDiffFiles

/// Asks the agent of an ECS task or of EKS Pod Identity for credentials. Its address and its token are secrets, so no error
/// quotes them.
package struct ContainerCredentials: Equatable, Sendable {
  static let source: String = "the container's credential endpoint"
  static let tokenFileVariable: String = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"

  /// The agents of ECS and of EKS. As in botocore, cleartext may go only to them and to loopback.
  private static let agents: [String] = ["169.254.170.2", "169.254.170.23", "fd00:ec2::23"]
  private static let timeout: Duration = .seconds(2)
  /// The attempts and the pause between them are those of botocore's `ContainerMetadataFetcher`.
  private static let attempts: Int = 3
  private static let pause: Duration = .seconds(1)

  /// `nil` if the variables name an address that is not allowed.
  package let url: String?

  /// - Returns: `nil` outside such a container.
  init?(_ environment: StorageEnvironment) {
    if let path = environment["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"] {
      url = path.hasPrefix("/") && path.isVisibleASCII ? "http://\(Self.agents[0])\(path)" : nil
    } else if let full = environment["AWS_CONTAINER_CREDENTIALS_FULL_URI"] {
      url = Self.isAllowed(full) ? full : nil
    } else {
      return nil
    }
  }

  private static func isAllowed(_ url: String) -> Bool {
    guard url.isVisibleASCII, let separator = url.firstRange(of: "://") else { return false }
    let authority = url[separator.upperBound...].prefix { !"/?#".contains($0) }
    guard !authority.contains("@"), let host = ServerAddress(authority)?.host.lowercased() else {
      return false
    }
    return switch url[..<separator.lowerBound].lowercased() {
    case "https": true
    case "http": host == "localhost" || agents.contains(host) || IPAddress(host)?.isLoopback == true
    default: false
    }
  }

  /// Asks again after any failure but an untrusted certificate, since an agent that is starting may also answer 400. The last
  /// attempt decides the error.
  package func fetch(
    in environment: StorageEnvironment, sender: any HTTPSender,
    sleep: (Duration) async throws -> Void = { try await Task.sleep(for: $0) }
  ) async throws -> IssuedCredentials {
    guard let url else {
      throw Self.failure(
        "is not allowed: it must use https, loopback, or one of \(Self.agents.joined(separator: ", "))")
    }
    var request = HTTPRequest(url: url)
    request.headers["Authorization"] = try token(in: environment)
    (request.responseLimit, request.agentTimeout) = (StorageLimits.credentialBytes, Self.timeout)
    var attemptsLeft = Self.attempts
    while true {
      attemptsLeft -= 1
      do {
        return try Self.credentials(in: try await sender.send(request))
      } catch let failure as HTTPFailure {
        guard attemptsLeft > 0, failure.cause != .certificate else { throw Self.explain(failure) }
      } catch let error as ObjectStoreError {
        guard attemptsLeft > 0 else { throw error }
      }
      try await sleep(Self.pause)
    }
  }

  private static func credentials(in response: HTTPResponse) throws(ObjectStoreError) -> IssuedCredentials {
    guard response.status == 200 else {
      let problem = "answers with HTTP status \(response.status)"
      throw response.status >= 500 || [408, 429].contains(response.status)
        ? outage(problem) : failure(problem)
    }
    do { return try IssuedCredentials(containerResponse: response.body) } catch {
      throw failure("sent a response that \(error.reason)")
    }
  }

  private static func explain(_ error: HTTPFailure) -> ObjectStoreError {
    switch error.cause {
    case .network, .timeout: outage("does not answer (\(error.detail))")
    case .certificate, .permanent: failure("cannot be used (\(error.detail))")
    }
  }

  /// Reads the file anew, because the kubelet replaces it.
  private func token(in environment: StorageEnvironment) throws(ObjectStoreError) -> String? {
    var token = environment["AWS_CONTAINER_AUTHORIZATION_TOKEN"]
    if let path = environment[Self.tokenFileVariable] {
      guard let content = try? environment.file(path) else {
        throw Self.failure("needs a token whose file cannot be read")
      }
      token = String(decoding: content[...].trimmingSpace, as: UTF8.self)
    }
    guard token?.utf8.allSatisfy({ 0x20...0x7e ~= $0 }) != false else {
      throw Self.failure("needs a token that is one line of ASCII")
    }
    return token
  }

  private static func outage(_ problem: String) -> ObjectStoreError {
    ObjectStoreError(
      .transient,
      "\(source) \(problem); try again, or check the agent and the variables that begin with AWS_CONTAINER_")
  }

  private static func failure(_ problem: String) -> ObjectStoreError {
    ObjectStoreError(
      .denied,
      "\(source) \(problem); check the variables that begin with AWS_CONTAINER_, and the task's or pod's role"
    )
  }
}
