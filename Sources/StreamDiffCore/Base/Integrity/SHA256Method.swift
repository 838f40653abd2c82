import Synchronization

/// How this process hashes batches: in lanes if the processor and the library allow it, and otherwise with libcrypto.
///
/// `STREAMDIFF_SHA256` forces a method. To measure a processor without its SHA instructions, set
/// `STREAMDIFF_SHA256=avx2 OPENSSL_ia32cap=':~0x20000000'`.
package enum SHA256Method {
  private enum Choice {
    /// The library is not loaded yet. Batches of so many bytes have been hashed without it.
    case deferred(bytes: Int)
    case libcrypto(reason: String)
    case lanes(SHA256Lanes)
    /// SHA instructions, which have hashed so many bytes. AVX-512 is faster for full batches on some processors.
    case untimed(SHA256Lanes, bytes: Int)
    /// AVX-512 takes the batches that fill its lanes.
    case both(SHA256Lanes, wide: SHA256Lanes)
  }

  /// Loading the library takes as long as it saves on a few megabytes, so a small command never loads it.
  private static let bytesBeforeLoading = 2 << 20
  /// Timing both methods takes about 2 ms, which only a bulk transfer repays.
  private static let bytesBeforeTiming = 16 << 20
  private static let choice = Mutex(Choice.deferred(bytes: 0))

  /// Replaces the automatic choice.
  /// - Parameter name: `libcrypto`, or a kind of lanes.
  package static func force(_ name: String) throws(SHA256Lanes.Unavailable) {
    if name == "libcrypto" { return choice.withLock { $0 = .libcrypto(reason: "as requested") } }
    guard let kind = SHA256Lanes.Kind(rawValue: name) else {
      let names = SHA256Lanes.Kind.allCases.map(\.rawValue).joined(separator: ", ")
      throw SHA256Lanes.Unavailable(description: "the methods are \(names) and libcrypto")
    }
    let lanes = try SHA256Lanes(kind)
    choice.withLock { $0 = .lanes(lanes) }
  }

  /// Names the method for an operator. It makes the choice if that is still open.
  package static func describe() -> String {
    switch choose(adding: bytesBeforeLoading) {
    case .lanes(let lanes), .untimed(let lanes, _), .both(let lanes, _):
      "libipsec-mb (\(lanes.kind.rawValue))"
    case .libcrypto(let reason): "libcrypto (\(reason))"
    case .deferred: preconditionFailure("enough bytes end the wait")
    }
  }

  /// - Returns: `nil` if libcrypto should hash these buffers.
  static func lanes(for buffers: [UnsafeRawBufferPointer]) -> SHA256Lanes? {
    guard unsafe buffers.count > 1 else { return nil }
    switch choose(adding: unsafe buffers.reduce(0) { $0 + $1.count }) {
    case .deferred, .libcrypto: return nil
    case .both(_, let wide) where unsafe SHA256Lanes.fillWideLanes(buffers): return wide
    case .lanes(let lanes), .untimed(let lanes, _), .both(let lanes, _):
      return unsafe lanes.isFaster(for: buffers) ? lanes : nil
    }
  }

  private static func choose(adding bytes: Int) -> Choice {
    choice.withLock { choice in
      switch choice {
      case .deferred(let earlier):
        choice = earlier + bytes < bytesBeforeLoading ? .deferred(bytes: earlier + bytes) : best()
      case .untimed(let lanes, let earlier):
        choice = earlier + bytes < bytesBeforeTiming ? .untimed(lanes, bytes: earlier + bytes) : timed(lanes)
      case .libcrypto, .lanes, .both: break
      }
      return choice
    }
  }

  private static func timed(_ lanes: SHA256Lanes) -> Choice {
    guard let wide = try? SHA256Lanes(.avx512), wide.timeOfSample() * 1.15 < lanes.timeOfSample() else {
      return .lanes(lanes)
    }
    return .both(lanes, wide: wide)
  }

  private static func best() -> Choice {
    var reason = ""
    for kind in SHA256Lanes.Kind.allCases {
      do {
        let lanes = try SHA256Lanes(kind)
        return kind == .shaNI ? .untimed(lanes, bytes: 0) : .lanes(lanes)
      } catch {
        reason = error.description
      }
    }
    return .libcrypto(reason: reason)
  }
}
