/// What a newly formatted file system contains.
package enum Volume {
  /// `mkfs` creates this directory at the root. A volume that has nothing else counts as empty.
  package static let lostAndFound = "lost+found"
}
