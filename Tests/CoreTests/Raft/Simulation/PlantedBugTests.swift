import StreamDiffCore
import Testing
@testable import CoreSupport

/// A rule that the owner of a `RaftCore` breaks, or that messages show as broken. The simulation has to find each.
enum Mistake: CaseIterable {
  /// Votes and acknowledgements leave before they are on disk.
  case answersBeforeSync
  /// A replica's own copy counts before it is on disk.
  case countsItselfBeforeSync
  /// A member starts again with an empty disk, and votes.
  case forgetsOnCrash
  /// A deposed leader answers its proposals by the entries that it applies at their indices.
  case confusesProposals
  case readsWithoutConfirmation
  case votesForShorterLogs
  /// Heartbeats name the leader's commit index, whatever their receiver has.
  case heartbeatsNameCommitIndex
  /// Several voters come or go with one list, and not with a joint one before it.
  case changesVotersAtOnce
  /// A replica that starts counts learners as voters.
  case countsLearners
  /// A replica notes lists of members before they are committed, and starts with the last one although its entry was cut.
  case keepsCutLists

  static let ofMembers: [Self] = [.changesVotersAtOnce, .countsLearners, .keepsCutLists]

  func altered(arriving message: Message) -> Message {
    let longest = EntryID(.maximum, term: .maximum)
    switch (self, message) {
    case (.votesForShorterLogs, .preVote(let request)):
      return .preVote(VoteRequest(term: request.term, lastEntry: longest, isTransfer: request.isTransfer))
    case (.votesForShorterLogs, .vote(let request)):
      return .vote(VoteRequest(term: request.term, lastEntry: longest, isTransfer: request.isTransfer))
    default: return message
    }
  }

  func altered(proposing list: GroupMembers) -> GroupMembers {
    guard self == .changesVotersAtOnce, list.isJoint else { return list }
    return GroupMembers(group: list.group, version: list.version, members: list.settled.members)
  }

  func altered(starting list: GroupMembers) -> GroupMembers {
    guard self == .countsLearners else { return list }
    let members = list.members.map { member in
      var member = member
      if member.role == .learner { member.role = list.isJoint ? .stayingVoter : .voter }
      return member
    }
    return GroupMembers(group: list.group, version: list.version, members: members)
  }

  func altered(leaving message: Message, _ sender: ModelReplica) -> Message {
    guard self == .heartbeatsNameCommitIndex, case .heartbeat(var heartbeat) = message,
      let commit = sender.core?.status.commit
    else { return message }
    heartbeat.commit = commit
    return .heartbeat(heartbeat)
  }
}

@Suite("Raft, planted bugs")
struct PlantedBugTests {
  /// Mistakes in membership changes take too many seeds for a debug build.
  static let mistakes = testSize(
    Mistake.allCases, sample: Mistake.allCases.filter { !Mistake.ofMembers.contains($0) })

  @Test("the simulation finds a broken rule", arguments: mistakes)
  func found(mistake: Mistake) {
    let concernsMembers = Mistake.ofMembers.contains(mistake)
    let seeds = concernsMembers ? 2000 : 500
    for seed in 0..<seeds {
      do {
        if concernsMembers {
          _ = try RaftSimulationTests.runWithChanges(seed: seed, mistake: mistake)
        } else {
          _ = try RaftSimulationTests.run(replicas: 3 + seed % 2 * 2, seed: seed, mistake: mistake)
        }
      } catch {
        return print("\(mistake): seed \(seed): \(error)")
      }
    }
    Issue.record("\(seeds) seeds do not find \(mistake)")
  }
}
