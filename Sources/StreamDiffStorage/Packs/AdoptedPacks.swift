import StreamDiffCore
import Synchronization

/// The packs of the log that a state has linked into its own directory, under numbers of its own.
///
/// Such a pack may still grow, and later entries may point into it. A collection therefore has to `release` it first.
final class AdoptedPacks: Sendable {
  /// Keeps a pack from being released while a transaction holds places in it.
  final class Use: Sendable {
    let pack: UInt32
    private let packs: AdoptedPacks

    fileprivate init(of pack: UInt32, in packs: AdoptedPacks) {
      self.pack = pack
      self.packs = packs
    }

    deinit { packs.state.withLock { $0.uses[pack] = $0.uses[pack].flatMap { $0 > 1 ? $0 - 1 : nil } } }
  }

  private struct State {
    /// The log to which `numbers` refers.
    var owner: PlacedPieces.Owner?
    /// The state's number for each pack of the log.
    var numbers: [UInt32: UInt32] = [:]
    var uses: [UInt32: Int] = [:]
    /// The packs that were in use at or after the start of the last survey.
    var recent: Set<UInt32> = []
  }

  private let files: PackFiles
  private let state: Mutex<State> = Mutex(State())

  init(_ files: PackFiles) { self.files = files }

  /// Makes the pack of these places part of the state, durably.
  /// - Returns: `nil` if the log does not have it, or no link can be made, as between two file systems.
  func adopt(_ places: PlacedPieces, from log: LogPacks) -> Use? {
    guard log.holds(places), let last = places.pieces.last else { return nil }
    let pack: UInt32? = state.withLock { state in
      if state.owner !== places.owner { (state.owner, state.numbers) = (places.owner, [:]) }
      guard let pack = state.numbers[places.pack] ?? (try? files.link(log.files.path(of: places.pack))) else {
        return nil
      }
      state.numbers[places.pack] = pack
      state.uses[pack, default: 0] += 1
      state.recent.insert(pack)
      files.grow(pack, to: UInt64(last.offset) + UInt64(last.length))
      return pack
    }
    return pack.map { Use(of: $0, in: self) }
  }

  /// Call it before a survey takes its view.
  /// - Returns: the packs that may have grown since the last call.
  func beginSurvey() -> Set<UInt32> { state.withLock { exchange(&$0.recent, with: Set($0.uses.keys)) } }

  /// Makes sure that no further record names these packs: a later entry links its pack again, under a new number.
  /// - Returns: those for which that holds since the start of the survey. The others stay as they are.
  func release(_ packs: [UInt32]) -> [UInt32] {
    state.withLock { state in
      let released: Set<UInt32> = Set(packs).subtracting(state.recent)
      state.numbers = state.numbers.filter { !released.contains($0.value) }
      return released.sorted()
    }
  }
}

/// The places that the log has for the pieces of the entry that is being applied.
struct OfferedPieces {
  private let operations: [UInt8]
  private let pack: UInt32
  private var remaining: ArraySlice<PlacedPieces.Piece>

  init(_ places: PlacedPieces, in operations: [UInt8], pack: UInt32) {
    self.operations = operations
    self.pack = pack
    remaining = places.pieces[...]
  }

  /// Recognizes a value by its address, so the place has exactly these bytes. Values must come in their order.
  mutating func place(of value: UnsafeRawBufferPointer) -> PackPlace? {
    let start: Int = operations.withBytes {
      Int(bitPattern: value.baseAddress) - Int(bitPattern: $0.baseAddress)
    }
    guard operations.indices.contains(start) else { return nil }
    remaining = remaining.drop { $0.value.lowerBound < start }
    guard let piece = remaining.first, piece.value == start..<start + value.count else { return nil }
    return PackPlace(piece, in: pack)
  }
}
