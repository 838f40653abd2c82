import StreamDiffRepository
import Synchronization
import Testing

struct CredentialTests {
  /// Issues the keys "1", "2" and so on, each for an hour of its own clock.
  private final class Issuer: Sendable {
    let state = Mutex((now: 1000.0, asked: 0, isDown: false))

    func cache(lifetime: Double = 3600) -> CredentialCache {
      CredentialCache {
        self.state.withLock { $0.now }
      } issue: {
        await Task.yield()
        return try self.state.withLock { state in
          state.asked += 1
          guard !state.isDown else { throw ObjectStoreError(.denied, "down") }
          return IssuedCredentials(
            AWSCredentials(accessKey: "\(state.asked)", secretKey: "s", sessionToken: nil),
            expiration: UInt64(state.now + lifetime))
        }
      }
    }

    func key(of cache: CredentialCache, after seconds: Double) async throws -> String {
      state.withLock { $0.now += seconds }
      return try await cache.current().accessKey
    }
  }

  @Test("credentials are renewed five minutes early, once for all requests, and outlast a failed renewal")
  func renewal() async throws {
    let issuer = Issuer()
    let cache = issuer.cache()
    try await withThrowingTaskGroup { group in
      for _ in 0..<20 { group.addTask { try await cache.current().accessKey } }
      for try await key in group { #expect(key == "1") }
    }
    #expect(try await issuer.key(of: cache, after: 3299) == "1")
    #expect(try await issuer.key(of: cache, after: 1) == "2")
    issuer.state.withLock { $0.isDown = true }
    for seconds in [3590.0, 1, 1] { #expect(try await issuer.key(of: cache, after: seconds) == "2") }
    #expect(issuer.state.withLock { $0.asked } == 3)
    #expect(try await storeErrorCode { try await issuer.key(of: cache, after: 8) } == .transient)
    issuer.state.withLock { $0.isDown = false }
    #expect(try await issuer.key(of: cache, after: 0) == "5")
  }

  @Test("neither a wrong clock nor a denial of rights asks the issuer for each request")
  func restraint() async throws {
    let issuer = Issuer()
    let skewed = issuer.cache(lifetime: -600)
    for seconds in [0.0, 1, 1] { #expect(try await issuer.key(of: skewed, after: seconds) == "1") }
    let cache = issuer.cache()
    let refused = try await cache.current()
    #expect(try await !cache.replace(refused, areInvalid: false))
    issuer.state.withLock { $0.now += 60 }
    #expect(try await cache.replace(refused, areInvalid: false))
    #expect(try await cache.replace(refused, areInvalid: true))
    #expect(issuer.state.withLock { $0.asked } == 3)
  }

  @Test(
    "an expiration is read as helpers print it",
    arguments: ["06:00:00Z", "06:00:00.123456789Z", "08:00:00+02:00", "06:00:00.5+0000", "01:00:00-0500"])
  func expirations(time: String) throws {
    let text = """
      {"Version": 1, "AccessKeyId": "k", "SecretAccessKey": "a\\/b", "SessionToken": null,
       "Other": [{"a": 1}], "Expiration": "2026-03-01T\(time)"}

      """
    let keys = AWSCredentials(accessKey: "k", secretKey: "a/b", sessionToken: nil)
    #expect(try IssuedCredentials(processOutput: Array(text.utf8)) == .init(keys, expiration: 1_772_344_800))
  }

  @Test("a process that hangs is killed, and an agent that it leaves behind is not waited for")
  func processes() async throws {
    let hanging = CredentialProcess("sleep 1000", of: "a profile")
    #expect(try await storeErrorCode { try await hanging.run(timeout: .milliseconds(1)) } == .transient)
    // The agent ends when the pipe is closed.
    let output = #"{"Version": 1, "AccessKeyId": "k", "SecretAccessKey": "s"}"#
    let process = CredentialProcess("echo '\(output)'; while echo; do sleep 1; done &", of: "a profile")
    #expect(try await process.run().credentials.accessKey == "k")
  }
}
