import StreamDiffCore

/// The object `turn`, with which a writer asks the others not to replace the head while it uploads.
///
/// It is only advice: the condition of a swap keeps the repository consistent, whoever ignores it. Its holder rewrites it
/// regularly, so the others need no common clock to see that the holder has ended.
///
///     writer 32 | random 8
struct WriterTurn: Sendable {
  static let renewalPeriod = Duration.seconds(5)
  /// A turn that has not changed for this long is abandoned.
  private static let timeout = Duration.seconds(20)
  private static let pollPeriod = Duration.milliseconds(500)
  private static let size = Digest.byteCount + 8

  let store: any ObjectStore
  /// See `UploadJournal.writer`.
  let writer: Digest

  var isTaken: Bool {
    get async throws { try await claimOfOther() != nil }
  }

  /// A turn that cannot be read counts as free.
  private func claimOfOther() async throws -> [UInt8]? {
    let bytes: [UInt8]? = try? await store.get(ObjectName.turn, limit: Self.size).bytes
    try Task.checkCancellation()
    guard let bytes, bytes.count == Self.size else { return nil }
    return bytes.starts(with: writer.bytes) ? nil : bytes
  }

  func claim() async { try? await store.put(ObjectName.turn, writer.bytes + randomBytes(8)) }

  func release() async {
    guard (try? await isTaken) == false else { return }
    await remove()
  }

  private func remove() async {
    // A writer may lack the right to delete.
    do { try await store.delete(ObjectName.turn) } catch { try? await store.put(ObjectName.turn, []) }
  }

  /// Waits until another writer renews its turn, gives it back or abandons it.
  /// - Returns: whether that writer is still uploading.
  func isInUse() async throws -> Bool {
    guard let first = try await claimOfOther() else { return false }
    let end: ContinuousClock.Instant = .now + Self.timeout
    while .now < end {
      try await Task.sleep(for: Self.pollPeriod)
      let claim: [UInt8]? = try await claimOfOther()
      if claim != first { return claim != nil }
    }
    await remove()
    return false
  }
}
