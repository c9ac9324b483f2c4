package dashboard

import (
	"os"
	"os/exec"
	"runtime"
)

// openBrowser starts the program of $BROWSER, or else the user's default browser. The browser outlives this program.
func openBrowser(url string) error {
	argv := []string{"xdg-open", url}
	switch browser := os.Getenv("BROWSER"); {
	case browser != "":
		argv[0] = browser
	case runtime.GOOS == "darwin":
		argv[0] = "open"
	case runtime.GOOS == "windows":
		argv = []string{"rundll32", "url.dll,FileProtocolHandler", url}
	}
	cmd := exec.Command(argv[0], argv[1:]...) //nolint:noctx // ^C must not close the user's browser
	if err := cmd.Start(); err != nil {
		return err
	}
	return cmd.Process.Release()
}
