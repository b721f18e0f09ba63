package wait

// The words of statusrecord.Evidence.Files. They are about files whose use nothing confirms, and a record has at least
// one. They are stored, and must not be reworded.
const (
	FilesNone    = "none"    // no other word applies
	FilesPresent = "present" // a consumer writes such files
	FilesPending = "pending" // some may still have an SVID of an issuer that the goal leaves
	FilesOld     = "old"     // a connected agent reports that some have
)

// FileReaders names whom the gate readers waits for in the phase reissue.
const FileReaders = "programs that read files"
