package import StreamDiffCore
package import StreamDiffStorage
import Synchronization

/// The views right after the publishes that one watcher has not reported yet.
///
/// A publish can forget the previous version at once, and later views then no longer tell what changed.
package final class PublicationQueue: Sendable {
  private struct Publication {
    /// The keyspace did not change between this entry and the publish.
    var since: LogIndex
    var view: StateView
  }

  /// Each view keeps old records on disk. A watcher that is further behind depends on the retained versions.
  private static let capacity = 4

  let keyspace: KeyspaceName
  private let publications = Mutex<[Publication]>([])

  init(of keyspace: KeyspaceName) { self.keyspace = keyspace }

  func append(_ view: StateView, since: LogIndex) {
    publications.withLock { publications in
      if publications.count < Self.capacity { publications.append(Publication(since: since, view: view)) }
    }
  }

  /// Takes the view of the publish that is the keyspace's next change after `index`, and releases older views.
  package func take(after index: LogIndex) -> StateView? {
    publications.withLock { publications in
      publications.removeAll { $0.view.index <= index }
      guard let first = publications.first, first.since <= index else { return nil }
      return publications.removeFirst().view
    }
  }

  /// Releases the views up to an index.
  package func discard(through index: LogIndex) {
    publications.withLock { $0.removeAll { $0.view.index <= index } }
  }
}
