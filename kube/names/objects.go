package names

const (
	// FirstServer is the pod that creates the CA.
	FirstServer = "chancery-0"
	// RootsMap is the ConfigMap with the roots.
	RootsMap = "chancery-roots"
	// KeySecret is the Secret with the sealing key.
	KeySecret = "chancery-sealing-key"
	// BackupPrefix starts the name of each Secret with a backup, and LatestBackup is the newest of them.
	BackupPrefix = "chancery-backup-"
	LatestBackup = BackupPrefix + "latest"
	// RestoreSecret is the name that the guide uses for the Secret with a backup to restore.
	RestoreSecret = "chancery-restore"
)

// Annotations of the state's Secret.
const (
	// Marker permits creating a root.
	Marker = "chancery.dev/initialize"
	// RestoredFrom names the Secret that was restored, which may then be deleted.
	RestoredFrom = "chancery.dev/restored-from"
)

// The ConfigMap, in Linkerd's control namespace, from which its injector and control plane take the roots.
const (
	LinkerdConfigMap = "linkerd-identity-trust-roots"
	LinkerdKey       = "ca-bundle.crt"
)

// Trace is an object of the core API group that a CA leaves behind when its state is deleted.
type Trace struct{ Resource, Namespace, Name string }

// Traces lists the objects whose presence prevents the creation of a CA.
func Traces(namespace, backupNamespace string) []Trace {
	return []Trace{
		{"persistentvolumeclaims", namespace, "data-" + FirstServer},
		{"configmaps", namespace, RootsMap},
		{"configmaps", "default", RootsMap},
		{"secrets", namespace, RestoreSecret},
		{"secrets", backupNamespace, LatestBackup},
	}
}
