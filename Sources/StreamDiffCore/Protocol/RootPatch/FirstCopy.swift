/// The rules for a patch from the empty root, which all new machines of a version share.
///
/// Without it, a session would read and compress the version again for each new machine. Only an atomic pull of a whole
/// version takes one, because it decodes straight into its tree. First copies never delay an update: their encoder
/// pauses while a machine waits for another patch, and they are evicted first. `STREAMDIFF_PREPARE_COPIES=off` keeps a
/// short-lived server from encoding them unasked.
package enum FirstCopy {
  /// The zstd level, whatever the size.
  package static let level: Int32 = 9
  /// A session compresses less content within milliseconds.
  private static let leastBytes: Int = 1 << 20
  /// A file has at least two entries, and may take one more block of 4 KiB than its size.
  private static let bytesPerEntry: Int = 2 << 10

  /// Whether a server encodes a version before any machine asks for it. All machines of a keyspace's first version are new.
  /// - Parameter former: the versions that the keyspace had before.
  package static func isPrepared(_ content: KeyspacePosition, after former: [KeyspacePosition]) -> Bool {
    content.bytes >= leastBytes && former.allSatisfy { $0.entries == 0 }
  }

  /// Whether content with this sample is worth an encoding that nobody has asked for. Whole frames shrink more than a sample.
  package static func mayShrink(sample: [UInt8]) throws(CodecError) -> Bool {
    try PrefixCodec.compress(sample, prefix: [], level: 1).count <= sample.count / 8 * 7
  }

  /// Whether a server has time for an encoding that nobody has asked for.
  /// - Parameter load: the processors that its other threads keep busy.
  package static func isIdle(load: Double, processors: Double) -> Bool { load <= processors / 8 }

  /// Whether a machine with this much free disk space may get the content as a patch, which it saves beside its new tree.
  package static func suits(_ content: KeyspacePosition, patchBytes: Int = 0, room: UInt64) -> Bool {
    let needed = content.bytes + content.bytes / 16 + content.entries * bytesPerEntry + patchBytes
    return content.bytes >= leastBytes && needed <= room
  }
}

/// Remembers who has asked for first copies, and decides for a pull whose patch does not exist yet.
package struct FirstCopyDemand: Sendable {
  package enum Answer: Sendable {
    /// No other machine may ever ask, so the pull compares.
    case compare
    /// The pull compares, and the server encodes the patch for later machines.
    case encodeForLater
    case wait
  }

  private struct Version: Hashable {
    let keyspace: UInt32
    let root: Digest
  }

  /// The versions that are remembered, in each of two generations.
  private static let capacity: Int = 1024

  /// The first pull that has asked for each version.
  private var firstPulls: (new: [Version: UInt64], old: [Version: UInt64]) = ([:], [:])
  private var running: [UInt64: Version] = [:]
  private var runningCounts: [Version: Int] = [:]

  package init() {}

  /// A pull may ask again after it has waited for a slot. It counts as running until `end`.
  /// - Parameter isResuming: the machine has the beginning of a patch, which is of use only if it gets the rest.
  package mutating func ask(for root: Digest, in keyspace: UInt32, by pull: UInt64, isResuming: Bool)
    -> Answer
  {
    end(pull)
    let version = Version(keyspace: keyspace, root: root)
    let first = firstPulls.new[version] ?? firstPulls.old[version] ?? pull
    if firstPulls.new.count == Self.capacity { firstPulls = ([:], firstPulls.new) }
    firstPulls.new[version] = first
    let isAlone = runningCounts[version] == nil
    running[pull] = version
    runningCounts[version, default: 0] += 1
    guard isAlone, !isResuming else { return .wait }
    return first == pull ? .compare : .encodeForLater
  }

  package mutating func end(_ pull: UInt64) {
    guard let version = running.removeValue(forKey: pull), let count = runningCounts[version] else { return }
    runningCounts[version] = count > 1 ? count - 1 : nil
  }
}
