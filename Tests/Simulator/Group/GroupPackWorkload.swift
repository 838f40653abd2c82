import StreamDiffCore
import StreamDiffStorage

/// What happens to a group with packs, by the name that a run prints. In 200 seeds, each of them happens.
package enum PackEvent: String, CaseIterable, Sendable {
  case placedByLeader = "pieces placed in a leader's log"
  case placedByFollower = "pieces placed in a follower's log"
  case tagMove = "a tag move acknowledged"
  case slowRead = "a slow read of pieces that had been deleted or moved"
  case rewrite = "a pack rewritten"
  case oldRewrite = "a pack with old pieces rewritten"
  case sharedPlace = "a collection beside records that share a place"
  case heldPack = "a dead pack kept for a view"
  case removalBesideView = "a pack removed while an older view was open"
  case failedCall = "a failure planned for a call on a pack"
  case rottenState = "a rotten bit in a live piece"
  case rottenHistory = "a rotten bit in a piece of an old version"
  case rottenLog = "a rotten bit in a pack of a log"
  case missingPack = "a start without the newest pack"
  case packBesideMissing = "a new pack while a record named a missing one"
  case returnedPack = "a missing pack put back"
  case halt = "a member halted by a damaged pack"
  case withdrawal = "a member withdrawn because of a damaged pack"
  case salvage = "a damaged member repaired by a salvage"
  case verifiedClone = "a damaged member repaired from links to its files"
  case trustedClone = "a copy taken by a member left behind"
  case abandonedCopy = "a copy ended by a fault"
  case settled = "a healed group whose members read all versions whole"
}

/// The slow readers, the tag and the damage of a simulated group with packs.
struct GroupPackWorkload {
  enum Action {
    case beginRead
    case endRead(Int)
    case collect
    case moveTag
    case damage
    case putBack

    /// Each of these plans its own repetition.
    static let first: [Action] = [.beginRead, .collect, .moveTag, .damage]
  }

  struct Reader {
    let number: Int
    let position: Int
    let view: StateView
    /// The places that the view can read.
    let records: [PlacedRecord]
  }

  /// The newest pack of a state, which somebody has taken away.
  struct MissingPack {
    let directory: String
    let name: String
    let bytes: [UInt8]
    /// The records that have named it ever since.
    var records: Set<PlacedRecord>
    var hasSuccessor = false

    var path: String { directory + "/" + name }
  }

  /// The only member whose packs get damaged. Its log may keep a damaged pack long after a repair.
  let victim: Int
  var hasDamage = false
  var missing: MissingPack?
  /// Packs that came back, by path. A process that has started without one does not collect it.
  var returned: Set<String> = []
  /// The last of the victim's processes that were counted as halted and as withdrawn.
  var (halted, withdrawn): (UInt64?, UInt64?)
  var readers: [Reader] = []
  var begunReads = 0
  /// The target of each move of the tag, in the order of the proposals.
  var tagTargets: [VersionNumber] = []
  /// The positions in `tagTargets` of the moves that were acknowledged.
  let acknowledgedMoves = AsyncCondition<[Int]>([])
  var counts: [PackEvent: Int] = [:]

  init(victim: Int) { self.victim = victim }

  mutating func count(_ event: PackEvent) { counts[event, default: 0] += 1 }

  func mayBeDamaged(_ position: Int) -> Bool { hasDamage && position == victim }
}
