import CLinux
import StreamDiffCore

/// Holds issued credentials, and renews them before they expire. One task at a time asks the issuer.
///
/// Times are Unix seconds on the wall clock, which keeps running while a machine sleeps.
package final class CredentialCache: Sendable {
  private struct State {
    var held: IssuedCredentials?
    var askedAt = 0.0
    var renewAt = 0.0
    /// How and when the last renewal ended, if it failed.
    var failure: (error: ObjectStoreError, time: Double)?
  }

  /// How long before their expiration credentials are renewed, unless that is more than half of their lifetime.
  private static let margin = 300.0
  /// The pause after a failed renewal, and after one whose result has expired by this machine's clock.
  private static let pause = 10.0
  /// How often a denial that may be about rights leads to a renewal.
  private static let denialPeriod = 60.0

  private let issue: @Sendable () async throws -> IssuedCredentials
  private let now: @Sendable () -> Double
  /// `nil` while a task has taken it.
  private let state = AsyncCondition<State?>(State())

  package init(
    now: @escaping @Sendable () -> Double = CredentialCache.wallClock,
    issue: @escaping @Sendable () async throws -> IssuedCredentials
  ) {
    (self.now, self.issue) = (now, issue)
  }

  package static func wallClock() -> Double { Double(streamdiff_wall_nanoseconds()) / 1e9 }

  /// Credentials stay in use until they expire, even if their renewal fails.
  package func current() async throws -> AWSCredentials {
    let arrival = now()
    return try await withState { state in
      if let held = state.held, now() < state.renewAt { return held.credentials }
      do { return try await renew(&state, since: arrival) } catch let error as ObjectStoreError {
        guard let held = state.held, let end = held.expiration.map({ Double($0) }), now() < end else {
          throw error
        }
        state.renewAt = min(now() + Self.pause, end)
        return held.credentials
      }
    }
  }

  /// Asks for other credentials after the server has denied a request.
  /// - Parameter areInvalid: whether the server has named the credentials as the cause. Ceph does not.
  /// - Returns: whether there are others now.
  package func replace(_ refused: AWSCredentials?, areInvalid: Bool) async throws -> Bool {
    let arrival = now()
    return try await withState { state in
      guard state.held?.credentials == refused else { return true }
      guard areInvalid || now() >= state.askedAt + Self.denialPeriod else { return false }
      do {
        return try await renew(&state, since: arrival) != refused
      } catch is ObjectStoreError where !areInvalid {
        return false
      }
    }
  }

  /// - Parameter arrival: when the caller began to wait. It shares the failure of a renewal that has ended since, so that
  ///   parallel requests do not sit through the issuer's retries one after another.
  private func renew(_ state: inout State, since arrival: Double) async throws -> AWSCredentials {
    if let failure = state.failure, arrival < failure.time, failure.time <= now() { throw failure.error }
    state.failure = nil
    state.askedAt = now()
    let issued: IssuedCredentials
    do { issued = try await issue() } catch let error as ObjectStoreError {
      // If the settings have worked, a follower waits for the issuer to recover.
      let reported = state.held == nil ? error : ObjectStoreError(.transient, error.detail)
      state.failure = (reported, now())
      throw reported
    }
    let lifetime = issued.expiration.map { Double($0) - now() } ?? .infinity
    state.held = issued
    state.renewAt = now() + (lifetime > 0 ? max(lifetime / 2, lifetime - Self.margin) : Self.pause)
    return issued.credentials
  }

  private func withState<Value>(_ body: (inout State) async throws -> Value) async throws -> Value {
    var taken = try await state.waitUnlessCancelled { $0.take() }
    defer { state.update { $0 = taken } }
    return try await body(&taken)
  }
}
