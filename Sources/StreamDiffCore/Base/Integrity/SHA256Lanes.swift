import CIPSecMB
import Synchronization

/// Hashes several buffers side by side with Intel's multi-buffer library. Any number of threads may use one instance.
package final class SHA256Lanes: Sendable {
  /// The instructions to use, in the order of preference.
  package enum Kind: String, CaseIterable, Sendable {
    case shaNI = "sha-ni"
    case avx512
    case avx2
  }

  package struct Unavailable: Error, CustomStringConvertible {
    package let description: String
  }

  /// The library's state for one call.
  @safe private struct Manager: @unchecked Sendable {  // whoever takes it from `idle` owns it
    let pointer: OpaquePointer

    init?(_ kind: Kind) {
      let variant =
        switch kind {
        case .shaNI: STREAMDIFF_LANES_SHA_NI
        case .avx512: STREAMDIFF_LANES_AVX512
        case .avx2: STREAMDIFF_LANES_AVX2
        }
      guard let pointer = unsafe streamdiff_lanes_create(variant) else { return nil }
      unsafe self.pointer = pointer
    }
  }

  /// In a larger batch, sorting costs more than it saves.
  private static let sortedJobs: Int = 160
  private static let loadFailure = unsafe streamdiff_lanes_load().map { unsafe String(cString: $0) }

  package let kind: Kind
  /// There are as many managers as there were calls at one time. Each takes 200 kB.
  private let idle: Mutex<[Manager]>

  /// Loads the library if necessary, and tests it against libcrypto.
  package init(_ kind: Kind) throws(Unavailable) {
    if let failure = Self.loadFailure { throw Unavailable(description: failure) }
    guard let manager = Manager(kind) else {
      throw Unavailable(description: "libipsec-mb cannot use \(kind.rawValue) on this processor")
    }
    self.kind = kind
    idle = Mutex([manager])
    guard passesSelfTest() else {
      throw Unavailable(description: "libipsec-mb computes wrong digests with \(kind.rawValue)")
    }
  }

  /// Hashes enough different buffers to use every lane more than once, with lengths at the boundaries of the padding.
  /// The library's own self-test does not fill the lanes, and a wrong digest would be stored permanently.
  private func passesSelfTest() -> Bool {
    let counts = [1, 55, 56, 63, 64, 65].flatMap { rest in [9, 0, 4, 20, 5, 1, 7, 6].map { 64 * $0 + rest } }
    let bytes = (0..<2048).map { UInt8($0 % 251) }
    return unsafe bytes.withUnsafeBytes { bytes in
      let buffers = unsafe counts.enumerated().map { start, count in
        unsafe UnsafeRawBufferPointer(rebasing: bytes[start..<start + count])
      }
      return unsafe digests(of: buffers) == buffers.map { unsafe SHA256.digest($0.bytes) }
    }
  }

  deinit { idle.withLock { for manager in $0 { unsafe streamdiff_lanes_destroy(manager.pointer) } } }

  /// The lengths that lanes hash faster than libcrypto. With SHA instructions, a short buffer takes less time than its job.
  package var lengths: ClosedRange<Int> { (kind == .shaNI ? 256 : 1)...Int(STREAMDIFF_LANES_MAXIMUM_BYTES) }

  /// Whether lanes are faster than libcrypto. An idle lane costs as much as a busy one, so the longest buffer must not dominate.
  package func isFaster(for buffers: [UnsafeRawBufferPointer]) -> Bool {
    let lengths = lengths
    var (total, longest) = (0, 0)
    for index in unsafe buffers.indices {
      let count = unsafe buffers[index].count
      if lengths.contains(count) { (total, longest) = (total + count, max(longest, count)) }
    }
    switch kind {
    case .shaNI: return 2 * total > 3 * longest
    case .avx512, .avx2: return total > 3 * longest
    }
  }

  /// Whether the buffers are long enough, and so many that the 16 lanes of AVX-512 are busy nearly all the time.
  package static func fillWideLanes(_ buffers: [UnsafeRawBufferPointer]) -> Bool {
    let total = unsafe buffers.reduce(0) { $0 + $1.count }
    let longest = unsafe buffers.reduce(0) { max($0, $1.count) }
    return unsafe total >= 24 * longest && total >= 1024 * buffers.count
  }

  /// The shortest of three times for a batch that fills all lanes. The clock only chooses between methods with equal results.
  func timeOfSample() -> Duration {
    let piece = [UInt8](repeating: 1, count: 8 << 10)
    return unsafe piece.withUnsafeBytes { piece in
      let buffers = unsafe [UnsafeRawBufferPointer](repeating: piece, count: 32)
      let times = (0..<3).map { _ in ContinuousClock().measure { _ = unsafe digests(of: buffers) } }
      return times.min() ?? .zero
    }
  }

  /// The digest of each buffer, in order. libcrypto hashes those whose length is not in `lengths`.
  /// - Returns: `nil` if the library has failed.
  package func digests(of buffers: [UnsafeRawBufferPointer]) -> [Digest]? {
    guard let manager = idle.withLock({ $0.popLast() }) ?? Manager(kind) else { return nil }
    defer { idle.withLock { $0.append(manager) } }
    let (lengths, count) = unsafe (lengths, buffers.count)
    var isComplete = false
    let digests = unsafe [Digest](unsafeUninitializedCapacity: count) { digests, initialized in
      var jobs: [streamdiff_lanes_job] = unsafe []
      unsafe jobs.reserveCapacity(count)
      for index in 0..<count {
        let buffer = unsafe buffers[index]
        if lengths.contains(buffer.count) {
          unsafe jobs.append(
            .init(
              bytes: buffer.baseAddress, count: buffer.count, digest: digests.baseAddress?.advanced(by: index)
            ))
        } else {
          unsafe digests.initializeElement(at: index, to: SHA256.digest(buffer.bytes))
        }
      }
      // Lanes idle while the last jobs finish, so those should be the short ones.
      if count <= Self.sortedJobs { unsafe jobs.sort { unsafe $0.count > $1.count } }
      isComplete = unsafe streamdiff_lanes_hash(manager.pointer, jobs, jobs.count)
      initialized = isComplete ? count : 0
    }
    return isComplete ? digests : nil
  }
}
