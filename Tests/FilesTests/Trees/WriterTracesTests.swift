import StreamDiffCore
import Testing
import StreamDiffFiles

@Suite struct WriterTracesTests {
  private func path(_ text: String) -> [UInt8] { Array(text.utf8) }

  @Test("a renamed file stays open or closed", arguments: [ChangeBacklog.Event.written, .closed])
  func renamed(last: ChangeBacklog.Event) {
    var traces = WriterTraces()
    traces.note(last, of: path("d/.tmp"), now: .zero)
    traces.noteMove(from: path("d/.tmp"), cookie: 1)
    traces.noteMove(to: path("d/file"), cookie: 1, isDirectory: false, now: .zero)
    traces.noteMove(from: path("d"), cookie: 2)
    traces.noteMove(to: path("e"), cookie: 2, isDirectory: true, now: .zero)
    #expect(traces[path("e/file")] == (last == .written ? .written : .finished))
  }

  @Test("what is moved in from elsewhere may be open") func movedIn() {
    var traces = WriterTraces()
    traces.note(.closed, of: path("left"), now: .zero)
    traces.noteMove(from: path("left"), cookie: 1)
    traces.noteMove(to: path("file"), cookie: 2, isDirectory: false, now: .zero)
    traces.noteMove(to: path("d"), cookie: 3, isDirectory: true, now: .zero)
    #expect(traces[path("file")] == .early && traces[path("d/file")] == .early)
  }
}
