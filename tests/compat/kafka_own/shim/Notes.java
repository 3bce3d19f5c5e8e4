package shim;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** What the shim learns about the test that a worker runs. Threads that the test starts share it. */
final class Notes {
    static final InheritableThreadLocal<Notes> CURRENT = new InheritableThreadLocal<>() {
        @Override
        protected Notes initialValue() {
            return new Notes();
        }
    };

    final Set<String> needed = ConcurrentHashMap.newKeySet();
    final Set<String> remarks = ConcurrentHashMap.newKeySet();
    /** Servers that have ended or hung by themselves. No entry of expected.tsv excuses that. */
    final Set<String> crashes = ConcurrentHashMap.newKeySet();
    final Map<String, Object> globals = new ConcurrentHashMap<>();
    final Set<Cluster> clusters = ConcurrentHashMap.newKeySet();

    /** An Error, since the tests' waiting loops swallow exceptions. */
    static Error needs(String what) {
        CURRENT.get().needed.add(what);
        return new Error("needs the inside of Kafka's server: " + what);
    }

    /** Whether a method is on the stack whose CLASS.METHOD contains this text. */
    static boolean isCalledFrom(String text) {
        return StackWalker.getInstance().walk(calls -> calls.anyMatch(call -> (call.getClassName() + "." + call.getMethodName()).contains(text)));
    }

    static void remark(String text) {
        CURRENT.get().remarks.add(text);
    }
}
