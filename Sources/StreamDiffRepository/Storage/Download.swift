import Synchronization

/// Collects a range of an immutable object from as many responses as it takes. The caller checks the result.
package final class Download: Sendable {
  private struct State {
    var bytes: [UInt8] = []
    var isSpliced: Bool = false
    var wasRangeIgnored: Bool?
  }

  let name: String
  let range: Range<Int>
  /// Whether the range is the entire object, so that a longer object is an error.
  let isWhole: Bool
  /// Whether the requests ask for the origin's bytes, because a cache may hold damaged ones.
  let bypassesCaches: Bool
  private let onArrival: @Sendable (_ bytes: [UInt8], _ offset: Int) -> Void
  private let state: Mutex<State> = Mutex(State())

  /// - Parameter onArrival: sees what the storage sends, also outside `range`. It may block.
  init(
    _ name: String, range: Range<Int>, isWhole: Bool = false, bypassesCaches: Bool = false,
    onArrival: @escaping @Sendable (_ bytes: [UInt8], _ offset: Int) -> Void = { _, _ in }
  ) {
    self.name = name
    self.range = range
    self.isWhole = isWhole
    self.bypassesCaches = bypassesCaches
    self.onArrival = onArrival
  }

  var bytes: [UInt8] { state.withLock { $0.bytes } }

  /// The offset in the object of the first missing byte.
  var position: Int { range.lowerBound + state.withLock { $0.bytes.count } }

  var isComplete: Bool { position == range.upperBound }

  /// Whether the bytes come from anything but a single response. A wrong hash then does not prove that the object is damaged.
  var isSpliced: Bool { state.withLock { $0.isSpliced } }

  /// Whether the server has answered the latest request for a range with the entire object; `nil` without such a request.
  var wasRangeIgnored: Bool? {
    get { state.withLock { $0.wasRangeIgnored } }
    set { state.withLock { $0.wasRangeIgnored = newValue } }
  }

  /// Notes that the following bytes come from another response.
  func beginResponse() { state.withLock { $0.isSpliced = !$0.bytes.isEmpty } }

  /// Takes bytes from the storage, and skips those that it has or does not need.
  func receive(_ bytes: [UInt8], at offset: Int) {
    onArrival(bytes, offset)
    append(bytes, at: offset)
  }

  /// Takes the next bytes from an earlier download.
  func restore(_ bytes: [UInt8]) {
    append(bytes, at: position)
    state.withLock { $0.isSpliced = true }
  }

  private func append(_ bytes: [UInt8], at offset: Int) {
    state.withLock { state in
      let position = range.lowerBound + state.bytes.count
      guard position < range.upperBound else { return }
      precondition(offset <= position, "a gap from \(position) to \(offset)")
      if offset == range.lowerBound, bytes.count == range.count {
        state.bytes = bytes
        return
      }
      // An array that grows holds two copies meanwhile.
      state.bytes.reserveCapacity(range.count)
      state.bytes += bytes.dropFirst(position - offset).prefix(range.upperBound - position)
    }
  }
}

extension ObjectStore {
  /// For a store whose reads do not break off.
  package func advance(_ download: Download, to end: Int) async throws {
    let missing = download.position..<end
    if download.isWhole, missing == download.range {
      download.receive(try await get(download.name, limit: end).bytes, at: 0)
    } else {
      download.receive(try await get(download.name, range: missing), at: missing.lowerBound)
    }
  }
}
