package shim;

import java.io.IOException;
import java.lang.reflect.Method;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.CreateAclsResponseData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsResponseData;
import org.apache.kafka.common.message.DescribeAclsResponseData;
import org.apache.kafka.common.message.DescribeDelegationTokenRequestData;
import org.apache.kafka.common.message.DescribeDelegationTokenResponseData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsResponse;
import org.apache.kafka.common.requests.DescribeAclsRequest;
import org.apache.kafka.common.requests.DescribeAclsResponse;
import org.apache.kafka.common.requests.DescribeDelegationTokenResponse;
import org.apache.kafka.common.security.token.delegation.DelegationToken;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;

/** Stands for a broker's Authorizer and its DelegationTokenCache, which tests use to set the scene, by requests of a super user. */
record Security(Wire wire) implements Part {
    @Override
    @SuppressWarnings("unchecked")
    public Object answer(Method method, Object[] args) throws IOException {
        return switch (method.getName()) {
            case "acls" -> acls((AclBindingFilter) args[0]);
            case "createAcls" -> create((List<AclBinding>) args[1]);
            case "deleteAcls" -> delete((List<AclBindingFilter>) args[1]);
            case "tokens" -> tokens();
            default -> INTERNAL;
        };
    }

    private Object acls(AclBindingFilter filter) throws IOException {
        DescribeAclsResponseData response = wire.ask(new DescribeAclsRequest.Builder(filter).build().data(), 3);
        return DescribeAclsResponse.aclBindings(response.resources());
    }

    private Object create(List<AclBinding> bindings) throws IOException {
        var creations = bindings.stream().map(CreateAclsRequest::aclCreation).toList();
        CreateAclsResponseData response = wire.ask(new CreateAclsRequestData().setCreations(creations), 3);
        return response.results().stream()
            .map(it -> it.errorCode() == 0 ? AclCreateResult.SUCCESS : new AclCreateResult(Errors.forCode(it.errorCode()).exception(it.errorMessage())))
            .map(CompletableFuture::completedFuture).toList();
    }

    private Object delete(List<AclBindingFilter> filters) throws IOException {
        var wanted = filters.stream().map(DeleteAclsRequest::deleteAclsFilter).toList();
        DeleteAclsResponseData response = wire.ask(new DeleteAclsRequestData().setFilters(wanted), 3);
        return response.filterResults().stream()
            .map(it -> it.matchingAcls().stream().map(DeleteAclsResponse::aclBinding).map(AclDeleteResult.AclBindingDeleteResult::new).toList())
            .map(deleted -> CompletableFuture.completedFuture(new AclDeleteResult(deleted))).toList();
    }

    private Object tokens() throws IOException {
        DescribeDelegationTokenResponseData response = wire.ask(new DescribeDelegationTokenRequestData().setOwners(null), 3);
        return new DescribeDelegationTokenResponse(response).tokens().stream().map(DelegationToken::tokenInfo).toList();
    }
}
