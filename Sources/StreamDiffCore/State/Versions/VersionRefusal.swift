/// Why a command had no effect on a keyspace, for reasons that concern versions.
public enum VersionRefusal: Error, Hashable, Sendable {
  /// The command would change a versioned keyspace without publishing a version.
  case versioned
  case notVersioned
  /// A compare-and-swap failed. `nil` stands for a keyspace without a version.
  case rootMismatch(expected: Digest?, found: Digest?)
  case unknownVersion(VersionSelector)
  case tagInUse(VersionTag, VersionNumber)
  /// A compare-and-swap of a tag failed. `nil` stands for a missing tag.
  case tagMismatch(VersionTag, expected: VersionNumber?, found: VersionNumber?)
  /// A rollback found no previous version.
  case neverMoved(VersionTag)
  /// The last move of the tag was a rollback already.
  case rolledBack(VersionTag, from: VersionNumber, to: VersionNumber)
  case tooManyTags
  /// The channel is rolling another version out in batches.
  case rolloutRunning(VersionTag, VersionNumber)
  case tooManyRollouts
  case keepOutOfRange(Int)
  /// The leader has work to finish first. A retry will succeed.
  case jobRunning
  /// An unfinished push left a draft with other content. Discard it first.
  case abandonedDraft
  /// The session does not own the draft, or has written to it since the root was computed.
  case draftLost
  /// A revert was cancelled, or did not reproduce the version's root.
  case revertFailed
  /// A keyspace cannot have both versions and deadlines.
  case deadlines

  /// The cause and the remedy.
  public func description(for name: KeyspaceName) -> String {
    switch self {
    case .versioned:
      "keyspace \(name) is versioned: only `publish`, `push --atomic`, `mirror --atomic` and `version revert` change it"
    case .deadlines:
      "keyspace \(name) cannot have both versions and keys that expire: use another keyspace for one of them"
    case .notVersioned: "keyspace \(name) has no versions: `publish` or `push --atomic` creates the first one"
    case .rootMismatch(let expected, let found):
      "keyspace \(name) has \(found.map { "root \($0)" } ?? "no version"), but the condition was "
        + "\(expected?.description ?? "none"): nothing was published"
    case .unknownVersion(.number(let number)):
      "keyspace \(name) has no version \(number): `streamdiff version log` lists the retained ones"
    case .unknownVersion(.tag(let tag)):
      "keyspace \(name) has no tag \(tag): `streamdiff version log` lists the tags"
    case .tagInUse(let tag, let number):
      "tag \(tag) already names \(number) of keyspace \(name): choose another, or run `streamdiff version tag VERSION \(tag) --move`"
    case .tagMismatch(let tag, let expected, let found):
      "tag \(tag) of keyspace \(name) \(found.map { "names \($0)" } ?? "does not exist"), but the condition was "
        + "\(expected?.description ?? "none"): the tag has not moved"
    case .neverMoved(let tag):
      "tag \(tag) of keyspace \(name) has no previous version: name one with `streamdiff version tag VERSION \(tag) --move`"
    case .rolledBack(let tag, let from, let to):
      "tag \(tag) of keyspace \(name) was already rolled back from \(from) to \(to): to move it again, run "
        + "`streamdiff rollback \(name):\(tag) --to VERSION`"
    case .tooManyTags:
      "a keyspace has at most \(VersionLimits.taggedVersions) tagged versions with \(VersionLimits.tagsPerVersion) tags "
        + "each, including the previous versions of moved tags: remove a tag of keyspace \(name) with `streamdiff version untag`"
    case .rolloutRunning(let tag, let number):
      "channel \(tag) of keyspace \(name) is still in the rollout of \(number): wait for its end, or roll it back"
    case .tooManyRollouts:
      "keyspace \(name) has \(BatchRollout.maximumRunning) rollouts in batches, which is the limit: wait until one ends"
    case .keepOutOfRange(let count):
      "a keyspace keeps 1 to \(VersionLimits.versions) versions, not \(count)"
    case .jobRunning: "the leader is still updating the versions of keyspace \(name): try again"
    case .abandonedDraft:
      "keyspace \(name) has the draft of an unfinished push: run `streamdiff version discard`"
    case .draftLost: "the draft of this push to keyspace \(name) was discarded or taken over: push again"
    case .revertFailed:
      "the revert of keyspace \(name) published nothing: it was cancelled, or the restored entries had another root "
        + "(see the leader's log)"
    }
  }
}
