package frontend

// MaxExportedPods is the number of watched pods at which a server truncates its policy export.
const MaxExportedPods = 20_000
