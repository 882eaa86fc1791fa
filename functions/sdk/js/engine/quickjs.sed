# Lets each callback of a promise remember the record that has registered it; see `set_owner` in
# src/quickjs.rs. QuickJS has no hook for this that `await` calls.
s/^typedef struct JSJobEntry {/uint32_t ms_owner; & uint32_t owner;/
s/^typedef struct JSPromiseReactionData {/static struct list_head ms_reactions = LIST_HEAD_INIT(ms_reactions); & uint32_t owner; struct list_head ms_link;/
s/e->job_func = job_func;/& e->owner = ms_owner;/
s/rd->handler = js_dup(handler);/& rd->owner = ms_owner; list_add(\&rd->ms_link, \&ms_reactions);/
s/JS_FreeValueRT(rt, rd->handler);/& list_del(\&rd->ms_link);/
s/JS_EnqueueJob(ctx, promise_reaction_job, 5, args);/uint32_t outer = ms_owner; ms_owner = rd->owner; & ms_owner = outer;/
# Dates are read by src/date.rs, and printed with the name of their zone, both as in Node.js.
s|/\* convert the string as a byte array \*/|double ms_parse_date(JSValue); return js_number(ms_parse_date(s));|
/^static JSValue get_date_string(/,/^}/ {
  s/char buf\[64\]/char buf[96]/
  s/"%02d%02d", tz/"%02d%02d (Coordinated Universal Time)", tz/
}
# QuickJS would spread a string into an object as nothing, and not as its characters.
/^static __exception int JS_CopyDataProperties(/,/^}/ {
  s/if (JS_VALUE_GET_TAG(source) != JS_TAG_OBJECT)/int ms_spread_string(JSContext *, JSValue, JSValue); if (JS_IsString(source)) return ms_spread_string(ctx, target, source); &/
}
# The quicksort of QuickJS would give another order than Node.js; see `ms_sort`.
s/rqsort(array, pos, .*/void ms_sort(ValueSlot *, size_t, struct array_sort_context *); ms_sort(array, pos, \&asc);/
# QuickJS would ignore the sign when it compares a negative bigint with a negative double.
/^static int js_bigint_float64_cmp(/,/^}/ s/if (f < e)/if ((f < e) != a_sign)/
# For `==`, a rope (a long concatenation) would differ from every other kind of string.
/^static no_inline __exception int js_eq_slow(/,/^}/ s/(tag1 == tag2)/(tag1 == tag2 || (tag_is_string(tag1) \&\& tag_is_string(tag2)))/
