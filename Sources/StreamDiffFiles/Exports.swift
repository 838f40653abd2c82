// Whoever works with files also needs sessions and the client.
@_exported public import StreamDiffSession
