package wait

// The words of statusrecord.Evidence.Files. They are about files whose use nothing confirms, and a record has at least
// one. They are stored, and must not be reworded.
const (
	FilesNone    = "none"    // no other word applies
	FilesPresent = "present" // a consumer writes such files
	FilesPending = "pending" // some may lack the roots, CRLs or SVIDs that the goal requires
	FilesOld     = "old"     // a connected agent reports that some do
)

// FileReaders names whom the gate readers waits for on account of such files.
const FileReaders = "programs that read files"
