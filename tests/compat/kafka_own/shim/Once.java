package shim;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.test.api.ClusterTest;
import org.apache.kafka.common.test.api.ClusterTestDefaults;
import org.apache.kafka.common.test.api.ClusterTests;
import org.apache.kafka.common.test.api.Type;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;

/**
 * Leaves out tests that have a result, and twins: Kafka runs most tests with the controller inside of a broker and with both apart,
 * which is the same for Ottla.
 */
public final class Once implements ExecutionCondition {
    private static final Map<String, Boolean> RUNS_COMBINED = new ConcurrentHashMap<>();

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext test) {
        boolean isCombined = test.getDisplayName().contains("Raft-Combined");
        boolean isTwin = test.getDisplayName().contains("Type=Raft-") && isCombined
            != RUNS_COMBINED.computeIfAbsent(test.getParent().get().getUniqueId(), method -> isCombined && !alwaysRunsApart(test));
        boolean hasRun = isTwin || Results.has(Results.name(test.getUniqueId()));
        return hasRun ? ConditionEvaluationResult.disabled("has run") : ConditionEvaluationResult.enabled("new");
    }

    /** The order of the layouts is random. So the separate one is chosen wherever the annotations promise it. */
    private static boolean alwaysRunsApart(ExtensionContext test) {
        Method method = test.getRequiredTestMethod();
        ClusterTestDefaults defaults = test.getRequiredTestClass().getAnnotation(ClusterTestDefaults.class);
        boolean isDefault = defaults == null || List.of(defaults.types()).contains(Type.KRAFT);
        ClusterTests several = method.getAnnotation(ClusterTests.class);
        ClusterTest[] cases = several != null ? several.value() : method.getAnnotationsByType(ClusterTest.class);
        return cases.length > 0 && Arrays.stream(cases).allMatch(it -> it.types().length == 0 ? isDefault : List.of(it.types()).contains(Type.KRAFT));
    }
}
