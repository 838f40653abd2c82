import StreamDiffCore
import StreamDiffStores

/// What a copier knows of the store's clock, by which the store expires keys. Without `--ttl` it knows no time.
///
/// It errs towards the past, so a key that counts as due is not live.
///
/// Redis reports an expiry like a deletion, and only once it notices it. Each round therefore reads the keys that are
/// due, and an absent one counts as expired if the clock, read after the key, has passed its deadline. Redis also keeps
/// expiring keys during a freeze, so a cutover ignores those that it lacks and that were due at the last reading.
struct StoreTime {
  private var reading: (clock: StoreClock, answered: ContinuousClock.Instant)?

  /// The store may have expired the keys up to this deadline, and no others, before the last reading.
  var latest: KeyDeadline? { reading?.clock.latest }

  /// Every primary would report the keys up to this deadline as absent now. Redis keeps a key through the millisecond of
  /// its deadline.
  var passed: KeyDeadline? {
    reading.map { $0.clock.earliest + ($0.answered.duration(to: .now) - .milliseconds(1)) }
  }

  init() {}

  init(of store: any ExternalStore, _ progress: MigrationProgress) async throws {
    guard store.scope.carriesDeadlines else { return }
    let clock = try await store.clock()
    reading = (clock, .now)
    progress.report { $0.measured(clockSkew: clock.skew) }
  }
}
