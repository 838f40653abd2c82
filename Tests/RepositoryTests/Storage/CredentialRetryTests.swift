import StreamDiffRepository
import Synchronization
import Testing

/// What follows when an issuer of credentials fails. Scripted replies take the place of a network.
struct CredentialRetryTests {
  enum Reply: Sendable {
    case keys
    case role
    case status(Int)
    case body(String)
    case failure(HTTPFailure.Cause)
  }

  private final class Script: HTTPSender {
    let replies: Mutex<[Reply]>

    init(_ replies: [Reply]) { self.replies = Mutex(replies) }

    var isFinished: Bool { replies.withLock { $0.isEmpty } }

    func send(_ request: HTTPRequest) async throws -> HTTPResponse {
      let next: Reply? = replies.withLock { $0.isEmpty ? nil : $0.removeFirst() }
      let reply = try #require(next, "one request too many")
      var (status, body) = (200, "")
      switch reply {
      case .keys: body = #"{"AccessKeyId": "k", "SecretAccessKey": "s", "Token": "t"}"#
      case .role:
        body = "<AccessKeyId>k</AccessKeyId><SecretAccessKey>s</SecretAccessKey>"
        for name in ["Credentials", "AssumeRoleWithWebIdentityResult", "AssumeRoleWithWebIdentityResponse"] {
          body = "<\(name)>\(body)</\(name)>"
        }
      case .status(let code): status = code
      case .body(let text): body = text
      case .failure(let cause): throw HTTPFailure(cause: cause, wasSent: false, detail: "injected")
      }
      return HTTPResponse(status: status, headers: [.requestID: "1"], body: Array(body.utf8))
    }
  }

  private static let faults: [(Reply, ObjectStoreError.Code)] = [
    (.failure(.network), .transient), (.failure(.timeout), .transient), (.status(408), .transient),
    (.status(429), .transient), (.status(500), .transient), (.status(501), .transient),
    (.status(503), .transient), (.status(302), .denied), (.status(400), .denied), (.status(403), .denied),
    (.status(404), .denied), (.body(""), .denied), (.body("<html>"), .denied), (.body("{}"), .denied),
    (.failure(.permanent), .denied),
  ]

  /// Asks a container's agent, which must use up `replies`, with a pause of one second between them.
  private func askAgent(_ replies: [Reply]) async throws -> ObjectStoreError.Code? {
    let environment = StorageEnvironment(
      variable: { $0 == "AWS_CONTAINER_CREDENTIALS_FULL_URI" ? "http://127.0.0.1:1/" : nil },
      file: { _ in nil })
    guard case .container(let agent) = try AWSSettings(environment).issuer else { return .failed }
    let script = Script(replies)
    var pauses: [Duration] = []
    let code = try await storeErrorCode {
      try await agent.fetch(in: environment, sender: script) { pauses.append($0) }
    }
    let expected = [Duration](repeating: .seconds(1), count: replies.count - 1)
    #expect(script.isFinished)
    #expect(pauses == expected)
    return code
  }

  @Test("a container's agent is asked three times, and its last answer tells an outage from a refusal")
  func agent() async throws {
    for (fault, code) in Self.faults {
      #expect(try await askAgent([fault, .keys]) == nil, "\(fault)")
      #expect(try await askAgent([fault, fault, .keys]) == nil, "\(fault)")
      #expect(try await askAgent([.status(400), .status(500), fault]) == code, "\(fault)")
    }
    #expect(try await askAgent([.failure(.certificate)]) == .denied)
  }

  @Test("STS is asked again after an outage, and after a success without credentials")
  func sts() async throws {
    let variables = [
      "AWS_WEB_IDENTITY_TOKEN_FILE": "/token", "AWS_ROLE_ARN": "role",
      "AWS_ENDPOINT_URL": "http://127.0.0.1:1",
    ]
    let environment = StorageEnvironment(
      variable: { variables[$0] }, file: { $0 == "/token" ? Array("token".utf8) : nil })
    for fault in [Reply.status(500), .status(429), .failure(.network), .body("<html>")] {
      let script = Script([fault, .role, .body("x")])
      let store = try RepositoryAddress("s3://b/p").open(in: environment) { _ in script }
      _ = try await store.get("head", limit: 1)
      #expect(script.isFinished, "\(fault)")
    }
  }

  @Test("requests that have waited for a renewal share its failure, and a later one asks again")
  func sharedFailure() async throws {
    final class Issuer: Sendable {
      let state = Mutex((now: 1000.0, readings: 0, asked: 0))
    }
    let (issuer, requests) = (Issuer(), 8)
    let cache = CredentialCache {
      issuer.state.withLock { state in
        state.readings += 1
        return state.now
      }
    } issue: {
      // Each request reads the clock when it arrives, and the first one again before it asks.
      while issuer.state.withLock({ $0.readings <= requests }) { await Task.yield() }
      issuer.state.withLock { state in
        state.now += 2
        state.asked += 1
      }
      throw ObjectStoreError(.transient, "down")
    }
    try await withThrowingTaskGroup(of: ObjectStoreError.Code?.self) { group in
      for _ in 0..<requests { group.addTask { try await storeErrorCode { try await cache.current() } } }
      for try await code in group { #expect(code == .transient) }
    }
    #expect(issuer.state.withLock { $0.asked } == 1)
    #expect(try await storeErrorCode { try await cache.current() } == .transient)
    #expect(issuer.state.withLock { $0.asked } == 2)
  }
}
