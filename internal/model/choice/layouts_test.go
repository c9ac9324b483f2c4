package choice_test

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
)

// layout is a repository of testdata/layouts.txt.
type layout struct {
	repository
	option string
	// insistsOn is a second copy that the program reads, or "".
	insistsOn string
}

var alternatives = regexp.MustCompile(`\{(.*?)\}`)

func expand(name string) (all []string) {
	m := alternatives.FindStringSubmatch(name)
	if m == nil {
		return []string{name}
	}
	for word := range strings.SplitSeq(m[1], ",") {
		all = append(all, expand(strings.Replace(name, m[0], word, 1))...)
	}
	return all
}

func realLayouts(t *testing.T) (all []*layout) {
	text, err := os.ReadFile("testdata/layouts.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		switch words := strings.Fields(line); words[0] {
		case "#":
		case "=":
			option := strings.Replace("quantization="+words[2], "quantization=one", "weights=one", 1)
			all = append(all, &layout{repository: repository{name: words[1]}, option: option})
		default:
			size, err := strconv.ParseInt(words[1], 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			l := all[len(all)-1]
			for _, file := range expand(words[2]) {
				l.add(file, size*1e6, words[0] == "+", "")
			}
			if words[0] == "!" {
				l.insistsOn = words[2]
			}
		}
	}
	return all
}

func TestRealLayouts(t *testing.T) {
	layouts := realLayouts(t)
	for _, l := range layouts {
		p, u := l.pack(t, l.option), l.measure(t, l.option)
		// What the program does not read is small, or the user hears of it.
		if strings.HasPrefix(l.option, "quantization") && u.percent() > 15 && len(p.remedies(save)) == 0 {
			t.Errorf("%s: %s, with %q", l.name, u, p.advice)
		}
		for _, file := range choice.MissingIn(p.files, l.files) {
			if !strings.Contains(p.leftOut, choice.SeriesName(file)) {
				t.Errorf("%s: %s is not in %q", l.name, file, p.leftOut)
			}
			if back := l.pack(t, l.option+" include=*,"+choice.SeriesName(file)); !slices.Contains(back.paths(), file) {
				t.Errorf("%s: include does not bring %s back", l.name, file)
			}
		}
		if l.insistsOn != "" && !strings.Contains(p.leftOut, l.insistsOn+". To get one of them, add include=*,FILE. To get all, write weights=all") {
			t.Errorf("%s: %q", l.name, p.leftOut)
		}
	}
	if len(layouts) != 44 {
		t.Errorf("%d layouts", len(layouts))
	}
}

// Lost images are packed again, so the files of each version of the rules must never change.
func TestRulesKeepTheirFiles(t *testing.T) {
	for rules, want := range map[model.Rules]string{model.Rules2: "526bca8a596640a9", model.Rules3: "3d1db442dcf36980"} {
		sum := sha256.New()
		for _, l := range realLayouts(t) {
			l.rules = rules
			fmt.Fprintln(sum, l.pack(t, l.option).paths())
		}
		if got := fmt.Sprintf("%.8x", sum.Sum(nil)); got != want {
			t.Errorf("the files of the rules %d have changed: %s", rules, got)
		}
	}
}

// TestRandomLayouts takes random parts of the layouts, in random order.
func TestRandomLayouts(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	for _, l := range realLayouts(t) {
		for range 10 {
			r := l.repository
			r.files = slices.DeleteFunc(slices.Clone(r.files), func(model.File) bool { return random.IntN(6) == 0 })
			sorted := r.pack(t, l.option)
			random.Shuffle(len(r.files), func(i, j int) { r.files[i], r.files[j] = r.files[j], r.files[i] })
			p := r.pack(t, l.option)
			if !slices.Equal(p.paths(), sorted.paths()) || !slices.Equal(p.advice, sorted.advice) || p.leftOut != sorted.leftOut {
				t.Errorf("%s: the order matters: %q, %q", r.name, sorted.advice, p.advice)
			}
			r.rules = model.Rules2
			earlier := r.pack(t, l.option)
			if same := slices.Equal(p.paths(), earlier.paths()); p.err == nil && (same != (p.change == "") || earlier.change != "") {
				t.Errorf("%s: %q and %q, but the change is %q", r.name, earlier.paths(), p.paths(), p.change)
			}
		}
	}
}

func TestOnlyCopiesAreLeftOut(t *testing.T) {
	for name, tc := range map[string]struct{ words, files string }{
		"bare names":       {"weights=one", "model.safetensors model.bin model.pt model.pth model.h5 -pytorch_model.bin"},
		"other names":      {"weights=one", "best_model.safetensors best_model.pt"},
		"a small head":     {"weights=one", "model.safetensors -pytorch_model.bin d/model.safetensors:9 d/pytorch_model.bin:9"},
		"many adapters":    {"weights=one", "a/adapter_model.safetensors -a/adapter_model.bin b/adapter_model.safetensors -b/adapter_model.bin"},
		"32 bits":          {"weights=one", "model.safetensors -flax_model.msgpack:2000"},
		"quantized":        {"weights=one", "model.safetensors:280 pytorch_model.bin"},
		"parts of Llama":   {"weights=one", "model.safetensors:16000 -original/mp16/consolidated.00/consolidated-00001-of-00001.pth"},
		"an original part": {"weights=one", "model.safetensors original/vae.pth:100"},
		"original parts":   {"weights=one", "model.safetensors -original/model.bin original/encoder.pt original/decoder.pt"},
		"named":            {"weights=one include=*,pytorch_model.bin", "model.safetensors pytorch_model.bin -tf_model.h5"},
		"named by path":    {"weights=one include=*,a/pytorch_model.bin", "a/model.safetensors a/pytorch_model.bin b/model.safetensors -b/pytorch_model.bin"},
		"a named folder":   {"weights=one include=*,original", "model.safetensors -original/consolidated.00.pth"},
		"only an ending":   {"weights=one include=*.bin,*.safetensors", "model.safetensors -pytorch_model.bin"},

		"named GGUF":       {"quantization=Q8_0 include=a-Q8_0.gguf,a-Q2_K.gguf", "a-Q8_0.gguf a-Q2_K.gguf -a-F16.gguf"},
		"case and dots":    {"quantization=Q8_0", "Step-3.7-Q8_0.gguf -step3.7.q4_k_m.gguf -Step_3_7_Q4KM.gguf"},
		"another size":     {"quantization=Q8_0", "a-15B-Q8_0.gguf a-1.5B-Q4_0.gguf a-Q4_0-1.5B.gguf"},
		"a word after it":  {"quantization=Q4_0", "a_q4_0.gguf -a_q8_0.gguf a_q8_0_vision.gguf"},
		"a part's folder":  {"quantization=Q4_0", "model-Q4_0.gguf tts/model-F16.gguf:4000"},
		"a model's folder": {"quantization=Q4_0", "a-8B-Q4_0.gguf -a-8B-Q8_0/a-8B-Q8_0-00001-of-00001.gguf -BF16/a-8B-BF16.gguf:4000"},
		"too small":        {"quantization=Q4_0", "a-Q4_0.gguf a-F16.gguf:200 a.gguf:10 a-Q2_K.gguf:10"},
		"more bits":        {"quantization=Q4_0", "a-Q4_0.gguf a-Q8_0.gguf:100 -a-F16.gguf:1100"},
		"fewer bits":       {"quantization=Q8_0", "a-Q8_0.gguf a-Q4_0.gguf:9000 -a-IQ1_S.gguf:150"},
		"methods":          {"quantization=Q4_0", "a-Q4_0-imat.gguf -a.i1-IQ2_XXS.gguf -a-UD-Q2_K_XL.gguf -a-MXFP4_MOE.gguf -a-F16.gguf"},
		"a new ending":     {"quantization=Q4_K_NEW", "a-Q4_K_NEW.gguf -a-Q8_0.gguf"},
		"cut files":        {"quantization=Q4_0", "a.Q4_0.gguf -a.Q8_0.gguf.part1of2:900 -a.Q8_0.gguf.part2of2:900 -a.Q6_K.gguf-split-a:900"},
		"wanted cut files": {"quantization=Q8_0", "-a.Q4_0.gguf a.Q8_0.gguf.part1of2:900 a.Q8_0.gguf.part2of2:900"},
		"an imatrix":       {"quantization=Q4_0", "a-Q4_0-imatrix.gguf -a-Q8_0-imatrix.gguf a.imatrix.gguf:5"},
		"only helpers":     {"quantization=Q8_0", "dspark-a-Q8_0.gguf -dspark-a-F16.gguf"},
		"own words":        {"quantization=Balanced", "a-Balanced.gguf -a-Quality.gguf a-vision.gguf:200 b-Quality.gguf"},
	} {
		t.Run(name, func(t *testing.T) { checkLeftOut(t, model.Rules3, tc.files, tc.words) })
	}
}

// Each remedy leaves exactly one model, also if the others have many quantizations.
func TestTwoModelsMatch(t *testing.T) {
	var many string
	for q := range strings.FieldsSeq("Q2_K Q3_K_S Q3_K_M Q4_0 Q4_1 Q4_K_S Q4_K_M IQ2_XXS IQ4_XS Q5_K_M Q6_K Q8_0 F16 BF16") {
		many += fmt.Sprintf(" tiny-%[1]s-MTP.gguf tiny-%[1]s-PT-MTP.gguf other-%[1]s.gguf", q)
	}
	for files, want := range map[string][]string{
		many + " mmproj-F16.gguf":                        {"mmproj-F16.gguf other-Q6_K.gguf", "mmproj-F16.gguf tiny-Q6_K-MTP.gguf", "mmproj-F16.gguf tiny-Q6_K-PT-MTP.gguf"},
		"a-q6_k.gguf:3000 a-q6_k-{1..2}-of-00002.gguf":   {"a-q6_k.gguf", "a-q6_k-00001-of-00002.gguf a-q6_k-00002-of-00002.gguf"},
		"a-q6_k.gguf a-bf16_q6_k.gguf:900 a-q8_0.gguf":   {"a-q6_k.gguf", "a-bf16_q6_k.gguf"},
		"a-Q6_K-{1..2}-of-00002.gguf mmproj-a-Q6_K.gguf": nil,
	} {
		r, _ := listOf(files)
		p := r.pack(t, "quantization=Q6_K")
		var got []string
		for _, words := range p.remedies(save) {
			next := r.pack(t, "quantization=Q6_K "+words)
			if got = append(got, strings.Join(next.paths(), " ")); len(next.advice) > 0 {
				t.Errorf("%s leaves %q", words, next.advice)
			}
		}
		if !slices.Equal(got, want) || len(p.advice) != len(want) {
			t.Errorf("the remedies leave %q: %q", got, p.advice)
		}
	}
}

func TestDoubtfulFilesGetAdvice(t *testing.T) {
	r, _ := listOf("a-Q4_0.gguf a-Q8_0.gguf vae-BF16.gguf:300 vae-F32.gguf:600")
	p := r.pack(t, "quantization=Q4_0")
	if len(p.advice) != 1 || !strings.Contains(p.advice[0], "may be parts of the model: vae-BF16.gguf, vae-F32.gguf") {
		t.Fatalf("%q", p.advice)
	}
	if p.change != "keep vae-BF16.gguf, vae-F32.gguf" {
		t.Errorf("the change is %q", p.change)
	}
	if next := r.pack(t, "quantization=Q4_0 "+p.remedies(save)[0]); fmt.Sprint(next.paths(), next.advice) != "[a-Q4_0.gguf] []" {
		t.Errorf("%q leaves %q", p.advice, next.paths())
	}
}

// FuzzQuantization: whatever the names are, a wanted file stays, and the messages fit into a status.
func FuzzQuantization(f *testing.F) {
	f.Add("a-Q8_0-00001-of-00002.gguf", "Q4_0/b_q4_0_x.GGUF", int64(900))
	f.Add("a.Q8_0.gguf.part1of2", "é,*/[-Q4_0.gguf", int64(0))
	f.Add(strings.Repeat("é", 100)+"-Q4_0.gguf", "a.gguf-split-a", int64(1<<50))
	f.Add("0", "*/-.gguf", int64(0))
	f.Fuzz(func(t *testing.T, one, two string, size int64) {
		if model.CheckPath(one) != nil || model.CheckPath(two) != nil || size < 0 || size > 1<<60 {
			return
		}
		r, _ := listOf("a-Q4_0.gguf")
		r.files = append(r.files, model.File{Path: one, Size: size}, model.File{Path: two, Size: 1000})
		p := r.pack(t, "quantization=Q4_0")
		if !slices.Contains(p.paths(), "a-Q4_0.gguf") {
			t.Errorf("%q, %v", p.paths(), p.err)
		}
		for _, text := range append(p.advice, p.leftOut) {
			if len(text) > 1024 || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
				t.Errorf("%q", text)
			}
		}
		for _, remedy := range p.remedies(save) {
			r.pack(t, "quantization=Q4_0 "+remedy)
		}
	})
}
