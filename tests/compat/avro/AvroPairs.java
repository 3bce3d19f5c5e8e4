// Generates pairs of Avro schemas, of which one is a mutation of the other, and prints what Java's Avro says about each
// as a line of JSON: the stored texts (null if it refuses the schema), and whether the reader can read the writer.
// usage: AvroPairs COUNT SEED      COUNT does not include the pairs with a schema that Java refuses

import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.*;
import com.fasterxml.jackson.databind.util.RawValue;
import java.io.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.avro.*;

public class AvroPairs {
    static final ObjectMapper JSON = new ObjectMapper();
    static final String[] PRIMITIVES = {"null", "boolean", "int", "long", "float", "double", "bytes", "string"};
    static final String[] NAMESPACES = {"a", "a.b", "c", ""};
    static final String[] TEXTS = {"", "plain", "\"quoted\" \\ /", "line\nbreak\t\b\f\r\u001f\u007f", "\u00e9\u4e16\ud83d\ude00"};
    static final String[] FLOATS = {"0", "1", "-0.0", "1.50", "0.001", "1e-4", "12345678.5", "1E3", "-2.5e+12", "9999999.0"};
    static final String IMPORT = "{\"type\":\"record\",\"name\":\"lib.Money\",\"fields\":[{\"name\":\"unit\",\"type\":"
        + "{\"type\":\"enum\",\"name\":\"Unit\",\"symbols\":[\"A\",\"B\"]}}]}";

    final Random random;
    /** The full names that have been defined so far. */
    final List<String> names = new ArrayList<>();
    int serial;

    AvroPairs(long seed) { random = new Random(seed); }

    public static void main(String[] arguments) throws IOException {
        var seeds = new Random(Long.parseLong(arguments[1]));
        try (var out = new PrintStream(new BufferedOutputStream(System.out), false, StandardCharsets.UTF_8)) {
            for (int left = Integer.parseInt(arguments[0]); left > 0; ) {
                ObjectNode pair = new AvroPairs(seeds.nextLong()).pair();
                if (pair.has("compatible")) left--;
                out.println(pair);
            }
        }
    }

    ObjectNode pair() throws JsonProcessingException {
        String imported = chance(10) ? IMPORT : null;
        if (imported != null) names.addAll(List.of("lib.Money", "lib.Unit"));
        JsonNode original = chance(85) ? named("record", "", 3) : type("", 3);
        ArrayNode changed = JSON.createArrayNode().add(original.deepCopy());
        for (int left = 1 + random.nextInt(3); left > 0; left--) mutate(changed);
        var texts = new ArrayList<>(List.of(text(original), text(changed.get(0))));
        Collections.shuffle(texts, random);

        ObjectNode pair = JSON.createObjectNode().put("import", imported);
        Schema reader = parse(pair, "reader", texts.get(0), imported), writer = parse(pair, "writer", texts.get(1), imported);
        if (reader == null || writer == null) return pair;
        try {
            var result = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult();
            return pair.put("compatible", result.getIncompatibilities().isEmpty());
        } catch (AvroRuntimeException ambiguousAlias) {
            return pair.put("compatible", false);
        }
    }

    /** Parses and prints with the settings that a registry uses for new schemas. */
    @SuppressWarnings("deprecation")
    static Schema parse(ObjectNode pair, String role, String text, String imported) {
        pair.put(role, text).putNull(role + "_stored");
        try {
            var parser = new Schema.Parser(NameValidator.STRICT_VALIDATOR).setValidateDefaults(true);
            List<Schema> imports = imported == null ? List.of() : List.of(parser.parse(imported));
            Schema schema = parser.parse(text);
            pair.put(role + "_stored", schema.toString(imports, false));
            return schema;
        } catch (RuntimeException refused) {
            pair.put(role + "_error", refused.toString());
            return null;
        }
    }

    String text(JsonNode schema) throws JsonProcessingException {
        JsonNode shuffled = shuffled(schema);
        if (chance(80)) return JSON.writeValueAsString(shuffled);
        return "/* a comment */ " + JSON.writerWithDefaultPrettyPrinter().writeValueAsString(shuffled) + "\n";
    }

    JsonNode shuffled(JsonNode node) {
        if (node.isArray()) {
            ArrayNode copy = JSON.createArrayNode();
            node.forEach(item -> copy.add(shuffled(item)));
            return copy;
        }
        if (!node.isObject()) return node;
        var entries = new ArrayList<>(node.properties());
        Collections.shuffle(entries, random);
        ObjectNode copy = JSON.createObjectNode();
        entries.forEach(entry -> copy.set(entry.getKey(), shuffled(entry.getValue())));
        return copy;
    }

    JsonNode type(String namespace, int depth) {
        return switch (random.nextInt(depth == 0 ? 7 : 14)) {
            case 0, 1, 2 -> new TextNode(pick(PRIMITIVES));
            case 3 -> annotated();
            case 4 -> named(pick("enum", "enum", "fixed"), namespace, 0);
            case 5, 6 -> reference(namespace);
            case 7 -> properties(JSON.createObjectNode().put("type", "array").set("items", type(namespace, depth - 1)));
            case 8 -> properties(JSON.createObjectNode().put("type", "map").set("values", type(namespace, depth - 1)));
            case 9, 10, 11 -> union(namespace, depth - 1);
            default -> named(chance(95) ? "record" : "error", namespace, depth - 1);
        };
    }

    JsonNode annotated() {
        ObjectNode type = JSON.createObjectNode();
        return properties(switch (random.nextInt(4)) {
            case 0 -> type.put("type", pick(PRIMITIVES));
            case 1 -> type.put("type", "string").put("avro.java.string", "String");
            case 2 -> type.put("type", "long").put("logicalType", pick("timestamp-millis", "time-micros", "unknown"));
            default -> type.put("type", "bytes").put("logicalType", "decimal").put("precision", 9).put("scale", random.nextInt(4));
        });
    }

    JsonNode reference(String namespace) {
        // A name without a namespace cannot be written inside one.
        var usable = names.stream().filter(name -> name.contains(".") || namespace.isEmpty()).toArray(String[]::new);
        if (usable.length == 0) return new TextNode(pick(PRIMITIVES));
        String name = pick(usable);
        boolean isNear = name.equals(namespace + "." + shortName(name));
        return new TextNode(isNear && chance(60) ? shortName(name) : name);
    }

    JsonNode union(String namespace, int depth) {
        ArrayNode union = JSON.createArrayNode();
        var labels = new HashSet<String>();
        if (chance(60) && labels.add("null")) union.add("null");
        for (int left = 1 + random.nextInt(3); left > 0; left--) {
            int defined = names.size();
            JsonNode branch = type(namespace, depth);
            JsonNode label = branch.has("name") ? branch.get("name") : branch.has("type") ? branch.get("type") : branch;
            if (!branch.isArray() && labels.add(shortName(label.asText()))) union.add(branch);
            else names.subList(defined, names.size()).clear();
        }
        return union;
    }

    ObjectNode named(String kind, String inherited, int depth) {
        String namespace = chance(50) ? inherited : pick(NAMESPACES), name = "T" + serial++;
        // The same short name in two namespaces makes a union's branches ambiguous.
        if (chance(10) && !namespace.isEmpty() && !names.contains(namespace + ".T0")) name = "T0";
        String full = namespace.isEmpty() ? name : namespace + "." + name;
        names.add(full);
        ObjectNode type = JSON.createObjectNode().put("type", kind).put("name", name);
        if (!namespace.isEmpty() && chance(30)) type.put("name", full);
        else if (!namespace.equals(inherited) || chance(30)) type.put("namespace", namespace);
        if (chance(20)) type.put("doc", pick(TEXTS));
        if (chance(15)) type.putArray("aliases").add(pick("Old", "a.Old", "x.Old")).add(pick("Old", "c.Older", ".Oldest"));
        switch (kind) {
            case "fixed" -> type.put("size", random.nextInt(4));
            case "enum" -> {
                ArrayNode symbols = type.putArray("symbols").add("A");
                for (String symbol : List.of("B", "C", "D")) if (chance(50)) symbols.add(symbol);
                if (chance(30)) type.put("default", "A");
            }
            default -> {
                ArrayNode fields = type.putArray("fields");
                for (int left = random.nextInt(5); left > 0; left--) fields.add(field(type(namespace, depth)));
            }
        }
        return properties(type);
    }

    ObjectNode field(JsonNode type) {
        ObjectNode field = JSON.createObjectNode().put("name", "f" + serial++).set("type", type);
        JsonNode value = chance(50) ? value(type) : null;
        if (value != null) field.set("default", value);
        if (chance(15)) field.put("doc", pick(TEXTS));
        if (chance(10)) field.put("order", pick("ascending", "descending", "ignore", "DESCENDING"));
        if (chance(10)) field.putArray("aliases").add("old" + serial++).add(pick("older", "oldest"));
        return properties(field);
    }

    /** A default that fits the type, or null if the type is only a name. */
    JsonNode value(JsonNode type) {
        if (type.isArray()) return type.isEmpty() ? null : value(type.get(chance(80) ? 0 : random.nextInt(type.size())));
        return switch ((type.isObject() ? type.get("type") : type).asText()) {
            case "null" -> NullNode.instance;
            case "boolean" -> BooleanNode.valueOf(chance(50));
            case "int" -> number(pick("0", "-0", "-7", "2147483647"));
            case "long" -> number(pick("1", "-9223372036854775808", "9007199254740993"));
            case "float", "double" -> number(pick(FLOATS));
            case "string" -> new TextNode(pick(TEXTS));
            case "bytes", "fixed" -> new TextNode("\u0000\u00ff");
            case "enum" -> new TextNode("A");
            case "array" -> {
                JsonNode item = value(type.get("items"));
                yield item == null ? JSON.createArrayNode() : JSON.createArrayNode().add(item);
            }
            case "map" -> JSON.createObjectNode();
            case "record", "error" -> {
                ObjectNode record = JSON.createObjectNode();
                for (JsonNode field : type.get("fields")) {
                    JsonNode value = value(field.get("type"));
                    if (value == null) yield null;
                    if (!field.has("default") || chance(50)) record.set(field.get("name").asText(), value);
                }
                yield record;
            }
            default -> null;
        };
    }

    ObjectNode properties(ObjectNode node) {
        if (chance(8)) node.put("x-text", pick(TEXTS));
        if (chance(5)) node.putObject("connect.parameters").put("z", true).putNull("n").set("a", number(pick(FLOATS)));
        if (chance(3)) node.putArray("list").add(number("9007199254740993")).add("x");
        return node;
    }

    /** Changes one part of the only schema in the array. */
    void mutate(ArrayNode holder) {
        var changes = new ArrayList<Runnable>();
        collect(holder.get(0), type -> holder.set(0, type), changes);
        if (!changes.isEmpty()) changes.get(random.nextInt(changes.size())).run();
    }

    void collect(JsonNode type, java.util.function.Consumer<JsonNode> replace, List<Runnable> changes) {
        if (type instanceof ArrayNode union) {
            changes.add(() -> union.add(pick(PRIMITIVES)));
            if (union.isEmpty()) return;
            changes.add(() -> union.remove(random.nextInt(union.size())));
            changes.add(() -> union.insert(0, union.remove(union.size() - 1)));
            changes.add(() -> replace.accept(union.get(union.size() - 1)));
            for (int index = 0; index < union.size(); index++) {
                int place = index;
                collect(union.get(index), branch -> union.set(place, branch), changes);
            }
            return;
        }
        if (chance(40)) changes.add(() -> replace.accept(JSON.createArrayNode().add(type).add(pick("null", "boolean"))));
        if (!type.has("name")) changes.add(() -> replace.accept(new TextNode(pick("long", "double", "float", "bytes", "string"))));
        if (!(type instanceof ObjectNode object)) return;
        for (String key : List.of("items", "values")) {
            if (object.has(key)) collect(object.get(key), inner -> object.set(key, inner), changes);
        }
        if (object.has("scale")) changes.add(() -> object.put("scale", 5));
        if (object.has("size")) changes.add(() -> object.put("size", random.nextInt(4)));
        if (object.has("name")) {
            changes.add(() -> rename(object, chance(95) ? "N" + serial++ : "not-a-name"));
            changes.add(() -> object.put("namespace", pick("a", "c", "d")));
        }
        if (object.get("symbols") instanceof ArrayNode symbols) {
            changes.add(() -> symbols.add(pick("D", "E", "F")));
            changes.add(() -> symbols.remove(symbols.size() - 1));
            changes.add(() -> { if (object.remove("default") == null) object.put("default", "A"); });
        }
        if (object.get("fields") instanceof ArrayNode fields) collectFields(fields, changes);
    }

    void collectFields(ArrayNode fields, List<Runnable> changes) {
        changes.add(() -> fields.add(field(chance(70) ? new TextNode(pick(PRIMITIVES)) : named("enum", "", 0))));
        if (fields.isEmpty()) return;
        changes.add(() -> fields.remove(random.nextInt(fields.size())));
        // This can move a definition behind its use.
        changes.add(() -> fields.add(fields.remove(0)));
        for (JsonNode node : fields) {
            ObjectNode field = (ObjectNode) node;
            changes.add(() -> rename(field, "n" + serial++));
            changes.add(() -> field.remove("default"));
            if (chance(20)) changes.add(() -> field.putArray("aliases").add(fields.get(0).get("name")));
            collect(field.get("type"), type -> {
                field.set("type", type);
                if (chance(90)) field.remove("default");
            }, changes);
        }
    }

    void rename(ObjectNode node, String name) {
        if (chance(60)) node.putArray("aliases").add(node.get("name"));
        node.put("name", name);
    }

    static String shortName(String name) { return name.substring(name.lastIndexOf('.') + 1); }

    static JsonNode number(String text) { return new POJONode(new RawValue(text)); }

    boolean chance(int percent) { return random.nextInt(100) < percent; }

    String pick(String... choices) { return choices[random.nextInt(choices.length)]; }
}
