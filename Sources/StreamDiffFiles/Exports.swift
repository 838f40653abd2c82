// Importers of this module also get the sessions and the client.
@_exported public import StreamDiffSession
