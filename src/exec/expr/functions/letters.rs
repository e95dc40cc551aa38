//! The plain spellings of letters that have no accent to remove, for `unaccent`. Indexes store its results, so a change needs their rebuild.

use std::{collections::BTreeMap, sync::LazyLock};
use unicode_normalization::UnicodeNormalization;

/// Letters with strokes and hooks, small capitals and ligatures, by their spelling in Unicode's transliteration Latin-ASCII.
const GROUPS: &str = "ŉ='n Ⱥᴀ=A ᶏẚⱥ=a Ꜳ=AA ꜳ=aa ᴁ=AE Ꜵ=AO ꜵ=ao Ꜷ=AU ꜷ=au ꜸꜺ=AV ꜹꜻ=av Ꜽ=AY ꜽ=ay ƁƂɃʙᴃ=B ƀƃɓᵬᶀ=b ƇȻᴄꞒ=C \
    ƈȼɕꞓ=c ƉƊƋᴅᴆꝹ=D ƌȡɖɗᵭᶁᶑꝱꝺ=d ȸ=db ʣʥ=dz ƐɆᴇ=E ɇɛᶒᶓⱸ=e ƑꜰꝻ=F ƒᵮᶂꝼ=f ƓǤɢʛꞠ=G ǥɠɡᶃꞡ=g ĦʜⱧꞪ=H ħɦɧⱨ=h ƕ=hv \
    ƖƗɪᵻ=I ɨᶖ=i Ɉᴊ=J ȷɉɟʝ=j ƘᴋⱩꝀꝂꝄꞢ=K ƙᶄⱪꝁꝃꝅꞣ=k ĿȽʟᴌⱠⱢꝆꝈ=L ŀƚȴɫɬɭᶅⱡꝇꝉꝲ=l Ỻ=LL ỻ=ll ʪ=ls ʫ=lz ᴍⱮ=M ɱᵯᶆꝳ=m \
    ŊƝɴꞐꞤ=N ŋƞȵɲɳᵰᶇꝴꞑꞥ=n ᴏꝊꝌ=O ⱺꝋꝍ=o ɶ=OE Ƣ=OI ƣ=oi Ꝏ=OO ꝏ=oo ƤᴘⱣꝐꝒꝔ=P ƥᵱᵽᶈꝑꝓꝕ=p ꝖꝘ=Q ĸʠꝗꝙ=q ȹ=qp \
    ɌʀⱤꝶꞦ=R ɍɼɽɾᵲᵳᶉꝵꞧ=r ⱾꜱꞨ=S ȿʂᵴᶊẜẝꞩ=s ẞ=SS ŦƬƮȾᴛꞆ=T ŧƫƭȶʈᵵⱦꝷꞇ=t ꝤꝦ=TH ᵺꝥꝧ=th ʦ=ts Ʉᴜᵾ=U ʉᶙ=u ᵫ=ue \
    ƲᴠỼꝞ=V ʋᶌỽⱱⱴꝟ=v Ꝡ=VY ꝡ=vy ᴡⱲ=W ⱳ=w ᶍ=x ƳɎʏỾ=Y ƴɏỿ=y ƵȤᴢⱫⱿ=Z ƶȥɀʐʑᵶᶎⱬ=z";

static SPELLINGS: LazyLock<BTreeMap<char, &str>> = LazyLock::new(|| {
    let groups = GROUPS.split(' ').filter_map(|group| group.split_once('='));
    groups.flat_map(|(letters, plain)| letters.chars().map(move |letter| (letter, plain))).collect()
});

/// Raised, lowered, mathematical and joined forms of Latin and Greek letters, which Unicode decomposes. So is Ё, whose dots are optional.
#[rustfmt::skip]
fn is_styled(letter: char) -> bool {
    matches!(letter,
        '\u{aa}' | '\u{b5}' | '\u{ba}' | '\u{132}'..='\u{133}' | '\u{17f}' | '\u{1c4}'..='\u{1cc}' |
        '\u{1f1}'..='\u{1f3}' | '\u{2b0}' | '\u{2b2}'..='\u{2b3}' | '\u{2b7}'..='\u{2b8}' | '\u{2e1}'..='\u{2e3}' |
        '\u{3d0}'..='\u{3d2}' | '\u{3d5}'..='\u{3d6}' | '\u{3f0}'..='\u{3f2}' | '\u{3f4}'..='\u{3f5}' | '\u{3f9}' |
        '\u{401}' | '\u{451}' | '\u{1d2c}' | '\u{1d2e}' | '\u{1d30}'..='\u{1d31}' | '\u{1d33}'..='\u{1d3a}' |
        '\u{1d3c}' | '\u{1d3e}'..='\u{1d43}' | '\u{1d47}'..='\u{1d49}' | '\u{1d4d}' | '\u{1d4f}'..='\u{1d50}' |
        '\u{1d52}' | '\u{1d56}'..='\u{1d58}' | '\u{1d5b}' | '\u{1d5d}'..='\u{1d6a}' | '\u{1d9c}' | '\u{1da0}' |
        '\u{1dbb}' | '\u{1dbf}' | '\u{2071}' | '\u{207f}' | '\u{2090}'..='\u{2093}' | '\u{2095}'..='\u{209c}' |
        '\u{2102}' | '\u{210a}'..='\u{210e}' | '\u{2110}'..='\u{2113}' | '\u{2115}' | '\u{2119}'..='\u{211d}' |
        '\u{2124}' | '\u{2126}' | '\u{2128}' | '\u{212a}'..='\u{212d}' | '\u{212f}'..='\u{2131}' |
        '\u{2133}'..='\u{2134}' | '\u{2139}' | '\u{213c}'..='\u{213f}' | '\u{2145}'..='\u{2149}' |
        '\u{2c7c}'..='\u{2c7d}' | '\u{a7f2}'..='\u{a7f4}' | '\u{107a5}' | '\u{1d400}'..='\u{1d546}' |
        '\u{1d54a}'..='\u{1d6a3}' | '\u{1d6a8}'..='\u{1d6b8}' | '\u{1d6ba}'..='\u{1d6c0}' |
        '\u{1d6c2}'..='\u{1d6da}' | '\u{1d6e2}'..='\u{1d6f2}' | '\u{1d6f4}'..='\u{1d6fa}' |
        '\u{1d6fc}'..='\u{1d714}' | '\u{1d71c}'..='\u{1d72c}' | '\u{1d72e}'..='\u{1d734}' |
        '\u{1d736}'..='\u{1d74e}' | '\u{1d756}'..='\u{1d766}' | '\u{1d768}'..='\u{1d76e}' |
        '\u{1d770}'..='\u{1d788}' | '\u{1d790}'..='\u{1d7a0}' | '\u{1d7a2}'..='\u{1d7a8}' |
        '\u{1d7aa}'..='\u{1d7c2}')
}

/// `None` for any other character.
pub(super) fn spelled(letter: char) -> Option<String> {
    let decomposed = || is_styled(letter).then(|| std::iter::once(letter).nfkd().collect());
    SPELLINGS.get(&letter).map(|plain| (*plain).to_owned()).or_else(decomposed)
}
