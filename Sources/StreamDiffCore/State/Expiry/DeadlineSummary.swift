/// The root and the number of a keyspace's deadlines. Two sides compare it, because a keyspace's root does not cover
/// deadlines. A keyspace without deadlines has no summary.
package struct DeadlineSummary: Hashable, Sendable {
  package var root: Digest
  package var count: Int

  package init(root: Digest, count: Int) { (self.root, self.count) = (root, count) }
}
