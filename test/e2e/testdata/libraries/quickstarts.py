# The calls that each library's quick start shows.
from diffusers import DiffusionPipeline
from sentence_transformers import SentenceTransformer
from transformers import AutoModelForCausalLM, AutoTokenizer, pipeline

answer = pipeline("text-generation", model="Acme/Chat")([{"role": "user", "content": "hi"}], max_new_tokens=4)
assert answer[0]["generated_text"][-1]["role"] == "assistant"
tokenizer = AutoTokenizer.from_pretrained("Acme/Chat")
model = AutoModelForCausalLM.from_pretrained("Acme/Chat", dtype="auto", device_map="auto")
model.generate(**tokenizer(["hi"], return_tensors="pt"), max_new_tokens=4)

assert SentenceTransformer("Acme/Embed").encode(["one", "two"]).shape == (2, 64)

for variant in [None, "fp16"]:
    assert DiffusionPipeline.from_pretrained("Acme/Paint", variant=variant)(num_inference_steps=2).images[0].size == (8, 8)
