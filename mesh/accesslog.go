package mesh

import "fmt"

// The settings of a proxy's access log. An empty one means LogAll.
const (
	LogAll        = "all"
	LogExceptions = "exceptions"
)

// CheckAccessLog validates such a setting. The error continues the setting's name.
func CheckAccessLog(setting string) error {
	if setting != "" && setting != LogAll && setting != LogExceptions {
		return fmt.Errorf("is %.40q; use %s or %s", setting, LogAll, LogExceptions)
	}
	return nil
}
