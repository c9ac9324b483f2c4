package words

import "testing"

func TestText(t *testing.T) {
	got := Table([][]string{{"NODE", "DISK", "MESSAGE"}, {"node-1", "100GiB", ""}, {"node-2", "", "the disk\n\x1b[2Jis full"}})
	want := "NODE    DISK    MESSAGE\nnode-1  100GiB\nnode-2  -       the disk [2Jis full\n"
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
